"""What the package asks of pip."""

import re
import tomllib
from itertools import chain
from pathlib import Path

from packaging.markers import Marker

ROOT = Path(__file__).parents[2]
PYTHONS = ("3.11", "3.12", "3.13", "3.14", "3.15")  # the oldest has the oldest libraries


def _holds(marker: str, python: str) -> bool:
    return not marker or Marker(marker).evaluate({"python_version": python, "python_full_version": f"{python}.0"})


def test_no_library_may_be_older_than_the_one_that_is_tested() -> None:
    """pip keeps whatever is installed and allowed. With the former lower bounds the demo did not start."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    lock = (ROOT / "requirements/all.lock").read_text()
    pins = re.findall(r"^([\w.-]+)==(\S+)(?: ; (.*?))? \\$", lock, re.MULTILINE)
    for requirement in chain(project["dependencies"], *project["optional-dependencies"].values()):
        if not requirement.startswith("metasrv["):
            [(name, lowest)] = re.findall(r"^([\w-]+)(?:\[\w+\])?[>=]=([^,;]+)", requirement)
            python = next(python for python in PYTHONS if _holds(requirement.partition(";")[2], python))
            [locked] = [version for pinned, version, marker in pins if pinned == name and _holds(marker, python)]
            assert lowest == locked, f"write the locked version of {name} into pyproject.toml"
