"""The rules by which a witness gives up a body, each proved needed, and together enough."""

import pytest

from tests.model.search import report, search
from tests.model.witness_model import SmallModel, SmallRules, SmallWorld, WitnessModel, WitnessRules, World

pytestmark = pytest.mark.slow


def test_the_rules_together_hold_and_the_witness_gets_its_room() -> None:
    """P1: no old damage and no order of events loses a piece, and both sites can still get the whole file."""
    model = WitnessModel(WitnessRules())
    found = search(World(), model.steps, model.good)
    print(*report("a witness gives up a file", found), sep="\n")
    assert found.exhausted
    assert found.broken is None
    assert found.states > 1_000


@pytest.mark.parametrize("rule", WitnessRules._fields)
def test_each_rule_is_needed(rule: str) -> None:
    """Without any one of the rules a piece is lost, or the witness keeps its file for ever."""
    model = WitnessModel(WitnessRules()._replace(**{rule: False}))
    found = search(World(), model.steps, model.good)
    print(*report(f"without {rule}", found), sep="\n")
    assert str(found.broken).startswith("STUCK" if rule == "heals" else "LOST")


def test_a_small_body_that_counts_as_lost_comes_back_from_the_witness() -> None:
    """P1: no order of events loses it, both sites can still get it, and the witness its room."""
    model = SmallModel(SmallRules())
    found = search(SmallWorld(), model.steps, model.good)
    print(*report("a witness gives up a small body", found), sep="\n")
    assert found.exhausted
    assert found.broken is None
    assert found.states > 500


@pytest.mark.parametrize("rule", SmallRules._fields)
def test_each_rule_for_small_bodies_is_needed(rule: str) -> None:
    """Without any one of the rules the body is lost, or a site never gets it."""
    model = SmallModel(SmallRules()._replace(**{rule: False}))
    found = search(SmallWorld(), model.steps, model.good)
    print(*report(f"without {rule}", found), sep="\n")
    assert str(found.broken).startswith("STUCK" if rule == "looks_again" else "LOST")
