"""What the package asks of pip."""

import re
import tomllib
from itertools import chain
from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_no_library_may_be_older_than_the_one_that_is_tested() -> None:
    """pip keeps whatever is installed and allowed. With the former lower bounds the demo did not start."""
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    pins = re.findall(r"^([\w.-]+)==(\S+)", (ROOT / "requirements/all.lock").read_text(), re.MULTILINE)
    locked = dict(reversed(pins))  # of several versions the lock has the oldest first
    for requirement in chain(project["dependencies"], *project["optional-dependencies"].values()):
        if not requirement.startswith("metasrv["):
            [(name, lowest)] = re.findall(r"^([\w-]+)(?:\[\w+\])?[>=]=([^,;]+)", requirement)
            is_of_newer_pythons = "python_version >=" in requirement and (name, lowest) in pins
            assert is_of_newer_pythons or lowest == locked[name], (
                f"write the locked version of {name} into pyproject.toml"
            )
