"""Feature levels: what a release can read of what another one writes, by one number (docs/decisions/0026)."""

from groundwork.core.errors import NewerFormat

FEATURE_LEVEL = 2  # the highest that this release knows; what is new in anything that is kept raises it
FIRST_RELEASE = "0.1.0"  # the only one whose programs do not say which release they are
RUN_NEWER = "the log is not damaged; run the release that the other replicas run"


def check_level(level: int, what: str) -> None:
    """Raise NewerFormat where this program is too old for it."""
    if level > FEATURE_LEVEL:
        raise NewerFormat(f"{what} of feature level {level}; this program knows {FEATURE_LEVEL}: {RUN_NEWER}")
