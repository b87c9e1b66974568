"""The log store that the configuration names."""

import contextlib

import structlog

from datanode_agent.config import DatanodeConfig
from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreUnavailable
from groundwork.core.ports import Clock, LogStore, ObjectStore, Workers
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import SITES_SEGMENTS, LaneLimits
from groundwork.runtime.config import KafkaConfig
from groundwork.runtime.extras import brought_by

log = structlog.get_logger()
LOG_NOTE = "cluster/log_store"
_SETTING = 'log_store = "'


async def open_logs(config: DatanodeConfig, store: ObjectStore, clock: Clock, workers: Workers) -> LogStore:
    """Raises BadInput where no broker answers, or they refuse what a datanode needs. Nothing is written."""
    if config.kafka is None:
        limits = LaneLimits(segments=SITES_SEGMENTS) if config.object_store.sites else LaneLimits()
        return ObjectsLog(store, clock, workers, limits._replace(put_ms=config.put_ms))
    return await open_kafka(config, config.kafka, clock)


async def open_kafka(config: DatanodeConfig, kafka: KafkaConfig, clock: Clock) -> LogStore:
    """As open_logs, of a log that is there."""
    with brought_by("kafka"):
        from groundwork.lanes.kafka.log import KafkaLog
    logs = KafkaLog(kafka, config.cluster_id, clock)
    try:
        await logs.check(config.node_id)
    except StoreUnavailable as error:
        raise BadInput("kafka", f"{error}. Nothing was written: correct [kafka], or start the brokers") from error
    return logs


async def check_same_log(config: DatanodeConfig, store: ObjectStore) -> None:
    """The first datanode notes where the log is. Raises BadInput where this one would look elsewhere.

    To such a datanode each lane of the others would seem deleted, and an operator might accept that as a loss.
    """
    mine = f'{_SETTING}kafka", topic_prefix = "{config.kafka.topic_prefix}"' if config.kafka else f'{_SETTING}objects"'
    try:
        with contextlib.suppress(AlreadyExists):
            if (await store.get_many([LOG_NOTE]))[0] is None:
                await store.create(LOG_NOTE, mine.encode())
        noted = (await store.get(LOG_NOTE)).decode(errors="replace").strip()
    except (StoreUnavailable, NotFound) as error:  # a full store must not keep it from serving
        log.warning("log_store_not_compared", why=str(error), means="a wrong `log_store` would not be noticed")
        return
    if noted != mine and noted.startswith(_SETTING):
        raise BadInput(
            "log_store",
            f"the first datanode of this cluster had {noted}, and this one has {mine}: make it the same. Only if that "
            f"first one was wrong, and no table has rows there, delete {LOG_NOTE} from the object store",
        )
