"""The log store that the configuration names."""

from datanode_agent.config import DatanodeConfig
from groundwork.core.errors import BadInput, StoreUnavailable
from groundwork.core.ports import Clock, LogStore, ObjectStore, Workers
from groundwork.lanes.objects import ObjectsLog
from groundwork.lanes.places import SITES_SEGMENTS, LaneLimits
from groundwork.runtime.config import KafkaConfig
from groundwork.runtime.extras import brought_by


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
