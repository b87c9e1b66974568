"""The log store that the configuration names."""

import contextlib

import structlog

from datanode_agent.config import DatanodeConfig
from groundwork.core.errors import AlreadyExists, BadInput, NotFound, StoreUnavailable
from groundwork.core.ports import Clock, LogStore, ObjectStore, Workers
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import SITES_LIMITS, LaneLimits
from groundwork.objects import connected, generations, open_object_store
from groundwork.runtime.config import KafkaConfig
from groundwork.runtime.extras import brought_by
from groundwork.runtime.workers import ThreadWorkers

log = structlog.get_logger()
LOG_NOTE = "cluster/log_store"
_SETTING = 'log_store = "'


async def open_logs(config: DatanodeConfig, store: ObjectStore, clock: Clock, workers: Workers) -> LogStore:
    """Raises BadInput where no broker answers, or they refuse what a datanode needs. Nothing is written."""
    if config.kafka is None:
        limits = SITES_LIMITS if config.object_store.sites else LaneLimits()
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
    mine = _said(config)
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
            f"the object store has a note that the datanodes have {noted}, and this one has {mine}: make it the same. "
            "If this one is right, correct and stop the others, and type `datanode-agent note-log-store` here",
        )


def plan_of_note(config: DatanodeConfig) -> str:
    """What note_log would do."""
    return f"replace the cluster's note of its log store, so that only datanodes with {_said(config)} start"


async def note_log(config: DatanodeConfig) -> str:
    """Replace the note with the settings of this datanode; what it says now. Raises BadInput, StoreError."""
    with contextlib.closing(ThreadWorkers("object-store", 1)) as workers:
        async with connected(open_object_store(config.object_store, workers, config.tls)) as store:
            await generations.check_begun(store, config.cluster_id)
            await store.delete([LOG_NOTE])
            await store.create(LOG_NOTE, _said(config).encode())
    return f"only datanodes with {_said(config)} start from now on"


def _said(config: DatanodeConfig) -> str:
    return f'{_SETTING}kafka", topic_prefix = "{config.kafka.topic_prefix}"' if config.kafka else f'{_SETTING}objects"'
