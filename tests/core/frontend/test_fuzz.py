"""Every decoder of what comes from the network, over a thousand broken inputs: a result or a refusal, never a crash.

`python -m tests.fuzz.run` does the same with a million each.
"""

import contextlib
import re

import pytest

from groundwork.core.errors import MetasrvError
from tests.fuzz.decoders import DECODERS, broken

INPUTS, BODIES = 1_000, 60
FOUND = {
    "Arrow rows": [115_744, 860_435],
    "InfluxQL": [1_505_296],
    "SQL": [85_730, 1_574_648],
}  # seeds beyond those that once found something


@pytest.mark.parametrize("name", DECODERS)
@pytest.mark.slow
def test_broken_input(name: str) -> None:
    """What cannot be read is refused with a reason; a seed that fails is the same one each time."""
    bodies, decode = DECODERS[name]
    for body in bodies:
        try:
            decode(body)
        except MetasrvError:
            assert name == "SQL", "some of its statements are there to be refused"
    refused = 0
    for seed in (*range(INPUTS), *FOUND.get(name, [])):
        made = broken(name, seed)
        try:
            decode(made)
        except MetasrvError:
            refused += 1
        except Exception as error:
            error.add_note(f"seed {seed}: {made[:2_000]!r}")
            raise
    assert refused < INPUTS, "nothing was decoded: the inputs are broken beyond use"


@pytest.mark.parametrize("name", ["line protocol", "InfluxQL", "SQL", "PostgreSQL messages", "COPY"])
def test_numbers_with_thousands_of_digits(name: str) -> None:
    """Python reads 4,300 of them."""
    bodies, decode = DECODERS[name]
    for body in bodies[:BODIES]:
        for number in re.finditer(rb"\d+", body):
            with contextlib.suppress(MetasrvError):
                decode(body[: number.start()] + b"9" * 5_000 + body[number.end() :])
