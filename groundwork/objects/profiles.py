"""Profiles of Amazon's own tools: keys and a region by name, in ~/.aws/credentials and ~/.aws/config."""

import configparser
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import structlog

from groundwork.core.errors import BadInput
from groundwork.runtime.config import BYTE_ORDER_MARK

log = structlog.get_logger()
_FILES = {"AWS_CONFIG_FILE": "~/.aws/config", "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials"}
_KEYS = {
    "aws_access_key_id": "access_key_id",
    "aws_secret_access_key": "secret_access_key",
    "aws_session_token": "token",
}
# With any of these the environment has credentials of its own, and they go first, as for Amazon's tools.
_IN_ENVIRONMENT = ("AWS_ACCESS_KEY_ID", "AWS_WEB_IDENTITY_TOKEN_FILE")
READ_AGAIN_S = 10
ASKED_BEFORE_S = 300  # keys that end sooner are asked for anew by the S3 client


class ProfileKeys:
    """Those of a profile, for the S3 client: it asks again and again, since whoever renews them writes them there."""

    def __init__(self, profile: str, found: dict[str, str]) -> None:
        self._profile, self._found = profile, found

    def __call__(self) -> dict[str, Any]:
        """As the files have them now; the last ones while a file is being written, or says nothing any more."""
        try:
            found = _read(self._profile)
        except BadInput as error:
            log.warning("profile_not_read", reason=str(error))
            found = {}
        if _has_keys(found):
            self._found = found
        ends = datetime.now(UTC) + timedelta(seconds=ASKED_BEFORE_S + READ_AGAIN_S)
        return {told: self._found.get(name) for name, told in _KEYS.items()} | {"expires_at": ends}


def of_profile() -> dict[str, Any]:
    """What the S3 client is told of the profile `AWS_PROFILE`, or of `default`. Raises BadInput."""
    named = os.environ.get("AWS_PROFILE", "")
    found = _read(named or "default")
    if named and not found:
        raise BadInput("AWS_PROFILE", f"there is no profile {named} in {' or '.join(map(_path, _FILES))}")
    options: dict[str, Any] = {}
    if "region" in found and not (os.environ.get("AWS_REGION") or os.environ.get("AWS_DEFAULT_REGION")):
        options["region"] = found["region"]
    if any(map(os.environ.get, _IN_ENVIRONMENT)):
        return options
    if named and not _has_keys(found):
        raise BadInput(
            "AWS_PROFILE",
            f"profile {named} has no aws_access_key_id and aws_secret_access_key, and nothing else is read of it: put"
            f" what `aws configure export-credentials --profile {named} --format env` prints into the environment",
        )
    return options | ({"credential_provider": ProfileKeys(named or "default", found)} if _has_keys(found) else {})


def _has_keys(found: dict[str, str]) -> bool:
    """Whether these settings of a profile let somebody in."""
    return {"aws_access_key_id", "aws_secret_access_key"} <= found.keys()


def _path(variable: str) -> str:
    return os.path.expanduser(os.environ.get(variable) or _FILES[variable])  # noqa: PTH111  without a home it stays as it is


def _read(profile: str) -> dict[str, str]:
    """Its settings; those in the file of credentials go first. A file that is absent or closed to us has none."""
    found: dict[str, str] = {}
    for variable in _FILES:
        path = _path(variable)
        # A name with "profile " before it is that of the other file; `default` has the same in both.
        section = profile if variable == "AWS_SHARED_CREDENTIALS_FILE" or profile == "default" else f"profile {profile}"
        file = configparser.ConfigParser(interpolation=None, strict=False, default_section="")
        try:
            file.read_string(Path(path).read_text(encoding="utf-8").removeprefix(BYTE_ORDER_MARK), path)
        except OSError:
            if os.access(path, os.F_OK):
                log.warning("profile_not_read", reason=f"{path} is there, and this account cannot read it")
        except (configparser.Error, UnicodeDecodeError) as error:
            raise BadInput(path, f"cannot be read: {str(error).splitlines()[0]}") from error
        if file.has_section(section):
            found |= file[section]
            if odd := [name for name in _KEYS if not file[section].get(name, "").isprintable()]:
                raise BadInput(path, f"{odd[0]} goes on in the next line, or has a control character: mend that")
    return found
