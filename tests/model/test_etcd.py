"""The rules for an etcd that is restored, each proved needed, and together enough."""

import pytest

from tests.model.etcd_model import EtcdModel, EtcdRules, world_of
from tests.model.search import report, search

pytestmark = pytest.mark.long
WORLDS = {
    "two replicas": world_of(replicas=2, generations=2, restores=1),
    "two restores": world_of(replicas=1, generations=2, restores=2),
    "three generations": world_of(replicas=1, generations=3, restores=1),
    "a skipped number": world_of(replicas=0, generations=5, restores=2, ahead=True),
}
BREAKS = {
    "refuses_less": "AGAIN", "note_first": "REFUSED", "refuses_over": "OVER", "lease_first": "OVER",
    "every_session": "OVER", "new_leader_notes": "UNNOTED", "first_note": "TWICE", "begins_once": "TWICE",
    "stopped_after_marker": "OVER", "block_for_missed": "SHARED", "block_for_skipped": "SHARED",
}  # fmt: skip


@pytest.mark.parametrize("world", WORLDS)
def test_the_rules_together_hold(world: str) -> None:
    """P1, P2: no id that was noted is given again, no generation begins twice, and only the newest decides."""
    found = search(WORLDS[world], EtcdModel(EtcdRules()).steps)
    print(*report(world, found), sep="\n")
    assert found.exhausted
    assert found.broken is None
    assert found.states > 1_000


@pytest.mark.parametrize("rule", EtcdRules._fields)
def test_each_rule_is_needed(rule: str) -> None:
    """Without any one of the rules, that breaks which it is there for."""
    world = WORLDS["a skipped number" if BREAKS[rule] == "SHARED" else "two replicas"]
    found = search(world, EtcdModel(EtcdRules()._replace(**{rule: False})).steps)
    print(*report(f"without {rule}", found), sep="\n")
    assert str(found.broken).startswith(BREAKS[rule])
