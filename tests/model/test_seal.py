"""The rules of lanes in object storage, each proved needed, and together enough."""

import pytest

from tests.model.seal_model import NO_SEGMENT, Lane, SealModel, SealRules
from tests.model.search import report, search


@pytest.mark.parametrize(
    ("seqs", "start"), [(3, Lane()), pytest.param(4, Lane(segment=NO_SEGMENT), marks=pytest.mark.long)]
)
@pytest.mark.slow
def test_the_rules_together_hold_and_nothing_gets_stuck(seqs: int, start: Lane) -> None:
    """P2: no interleaving acknowledges at or above an end, loses an entry below one, or leaves a lane unsealed.

    With segments and four places there are 253,273 states, in which everything holds too; they take ten seconds.
    """
    model = SealModel(SealRules(), seqs)
    found = search(start, model.steps, model.good)
    print(*report("lanes in object storage", found), sep="\n")
    assert found.exhausted
    assert found.broken is None
    assert found.states > 10_000


@pytest.mark.parametrize(
    "rule",
    [
        "first_gap",
        "whole_window",
        "from_marker",
        "trim_marker",
        pytest.param("marker_grows", marks=pytest.mark.long),
        "keep_marks",
        "own_readback",
        "look_back",
        pytest.param("window", marks=pytest.mark.long),
        "segment_of_acked",
    ],
)
def test_each_rule_is_needed(rule: str) -> None:
    """Without any one of the rules an interleaving that breaks a promise is found."""
    model = SealModel(SealRules()._replace(**{rule: False}))
    found = search(Lane(), model.steps, model.good)
    print(*report(f"without {rule}", found), sep="\n")
    assert found.broken is not None
    assert found.trace


@pytest.mark.long
def test_the_grant_is_not_what_fences_in_object_storage() -> None:
    """Put-if-absent fences by itself there: the grant keeps a late opener from working for nothing."""
    model = SealModel(SealRules(grant=False), seqs=4)
    assert search(Lane(segment=NO_SEGMENT), model.steps, model.good).broken is None


@pytest.mark.slow
def test_no_seal_takes_the_place_of_an_object_that_was_deleted_by_mistake() -> None:
    """P1: the lane still ends above all that was acknowledged, so its reader misses the object and says so."""
    model = SealModel(SealRules(), seqs=4)
    found = search(Lane(segment=NO_SEGMENT, trims=1, said=(0,), mistakes=1), model.steps, model.good)
    print(*report("lanes with a deleted object", found), sep="\n")
    assert found.exhausted
    assert found.broken is None


@pytest.mark.parametrize("rule", ["asks_behind", "says_acked", "seal_says"])
def test_each_rule_on_deleted_objects_is_needed(rule: str) -> None:
    model = SealModel(SealRules()._replace(**{rule: False}), seqs=3)
    found = search(Lane(segment=NO_SEGMENT, trims=0, said=(0,), mistakes=1), model.steps)
    print(*report(f"without {rule}", found), sep="\n")
    assert found.broken is not None
