"""Histories in which datanodes take over more rows than their memory budget has room for, and put regions off.

One small budget for all hardly ever leads there: who has little memory leaves little to replay. So here one datanode
has a large budget, gets the whole table, flushes late, and dies. The others have a small one.
"""

import random
from typing import TYPE_CHECKING

from msgspec.structs import replace

from datanode_agent.engine.config import EngineConfig

if TYPE_CHECKING:
    from tests.sim.world import World

FIRST_SEED, LAST_DIGIT = 10_000, 7  # tests and pages name lower seeds, and these stay the histories that they were
DATANODES, KEYS, REGIONS = 3, 6, 12
ROOMY = "dn-1"
# It holds a write of each key at once, and some more. A datanode keeps no queue of the writes that it refuses. So with
# room for fewer, other writes may take the room each time before a refused one comes again, and no time bound holds.
SMALL_BYTES = 10_000
# One further pass: a tick until a flush begins, a look whether there is room, and a wait for the regions to say where
# they begin, on a clock that is slow by 1 %. Then P3's second, here for the flush and the reading.
PASS_S = (0.5 + 0.05 + 0.2) * 1.011 + 1.0
# Each pass serves a region that has rows, and only the regions of the keys have any. Lanes are read side by side.
PUT_OFF_S = (KEYS - 1) * PASS_S


def is_cramped(seed: int) -> bool:
    """Whether this seed is such a history."""
    return seed >= FIRST_SEED and seed % 10 == LAST_DIGIT


def engine_of(name: str, usual: EngineConfig) -> EngineConfig:
    """The settings of one datanode."""
    budget = 1 << 20 if name == ROOMY else SMALL_BYTES
    return replace(usual, memory_budget_bytes=budget, flush_bytes=budget, flush_age_ms=60_000)


def passes_s(world: "World") -> float:
    """What a stage of an outage may take longer, for the further passes that have begun so far."""
    return world.trace.marks["replay_put_off"] * PASS_S if world.is_cramped else 0.0


def plan_deaths(world: "World", within_s: float) -> None:
    """The roomy datanode dies within so long. In some histories another one dies between two passes."""
    nemesis, chance = world.nemesis, random.Random(f"{world.seed}/cramped")
    roomy, *others = world.datanodes
    if not world.one_dead:  # else it is to die while all is well
        nemesis.later(chance.uniform(0.4, 0.8) * within_s, nemesis.kill, roomy)
    if chance.random() < 0.3:
        after_s, host = chance.uniform(0.0, 0.3), chance.choice(others)
        world.trace.on_line["replay_put_off"] = lambda: nemesis.later(after_s, nemesis.kill, host)
