"""A datanode that stops has its regions moved away first."""

from collections.abc import Callable

import structlog

from datanode_agent.agent.metasrv_link import MetasrvLink
from datanode_agent.core.region_state import RegionState
from datanode_agent.engine.engine import Engine
from groundwork.core.errors import MetasrvError
from groundwork.core.ports import Clock

log = structlog.get_logger()
PLAN_MS, LOOK_MS, ASK_MS = 5_000.0, 50.0, 1_000.0
ALONE_ANSWERS = 3  # in a row end a drain: a new leader may not have heard of the other datanodes yet


async def drain(
    link: MetasrvLink, engine: Engine, clock: Clock, incarnation: int, request_id: str, within_ms: float,
    gives_up: Callable[[], bool],
) -> None:  # fmt: skip
    """Return when all regions that can leave have left, or the time is over. The caller flushes the rest."""
    until_ms, before = clock.now_ms() + within_ms, engine.regions()
    try:
        plan = await link.drain(incarnation, request_id, PLAN_MS)
    except MetasrvError as error:
        log.warning("not_drained", why=str(error))
        return
    log.info("draining", regions=len(before), moves=len(plan.steps), plan=plan.summary)
    owned = {region.region_id for region in before if region.state != RegionState.PREPARING}
    staying = owned - {step.region_id for step in plan.steps}  # what is on its way here has to leave again, too
    ask_ms, alone = clock.now_ms() + ASK_MS, 0
    while not gives_up() and clock.now_ms() < until_ms and alone < ALONE_ANSWERS:
        if staying >= {region.region_id for region in engine.regions()}:
            break
        if clock.now_ms() > ask_ms:  # the others may be stopping, too
            alone = alone + 1 if await link.none_can_leave(ASK_MS) else 0
            ask_ms = clock.now_ms() + ASK_MS
        await clock.sleep(LOOK_MS)
    log.info("drained", regions_left=len(engine.regions()))
