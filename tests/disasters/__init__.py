"""What may befall a whole cluster, told once (disasters.toml), and played in the simulator and on processes."""

import tomllib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

DISASTERS: Mapping[str, str] = {
    name: told["steps"] for name, told in tomllib.loads((Path(__file__).parent / "disasters.toml").read_text()).items()
}
# Two sites and a witness, which is in the third: what docs/sites.md promises of each order, or refuses.
OF_A_PAIR = {
    "site 1 burns, then site 2": "burn 1, writes, start 1, well, burn 2, writes, start 2",
    "site 2 burns, then site 1": "burn 2, writes, start 2, well, burn 1, writes, start 1",
    "site 1 burns, then the witness": "burn 1, writes, start 1, well, burn 3, writes, start 3",
    "site 2 burns, then the witness": "burn 2, writes, start 2, well, burn 3, writes, start 3",
    "the witness burns, then site 1": "burn 3, writes, start 3, well, burn 1, writes, start 1",
    "the witness burns, then site 2": "burn 3, writes, start 3, well, burn 2, writes, start 2",
    "site 1 and the witness are away": "kill 1, kill 3, refused, start 3, writes, start 1",
    "site 2 and the witness are away": "kill 2, kill 3, refused, start 3, writes, start 2",
}
SITES = (1, 2, 3)
LOST = 0.02  # this part of what passes is lost where links lose some
SLOW_S = 0.1  # more, each way, where links are slow


async def play(stage: Any, steps: str) -> None:
    """Have each step done by the method of the stage that has its name."""
    for step in steps.split(", "):
        name, *words = step.split()
        await getattr(stage, name)(*words)


def ways(text: str) -> list[tuple[int, int]]:
    """`1-2` is both ways between two sites, `1>2` is one."""
    start, end = map(int, text.replace(">", "-").split("-"))
    return [(start, end)] if ">" in text else [(start, end), (end, start)]
