"""The topic of a lane: its name, and the settings without which it would lose what was acknowledged."""

import contextlib
from collections.abc import AsyncIterator, Collection

from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.errors import (
    InvalidReplicationFactorError,
    InvalidTransactionTimeout,
    NoError,
    TopicAlreadyExistsError,
    UnknownTopicOrPartitionError,
    for_code,
)

from groundwork.core.errors import BadInput, Damaged, StoreRefused, StoreUnavailable
from groundwork.core.ids import Lane
from groundwork.lanes.kafka.brokers import RECORD_BYTES_MAX, Brokers, told_as_a_store
from groundwork.lanes.kafka.partition import TRANSACTION_MS
from groundwork.runtime.config import KafkaConfig

# Kafka has missed the heartbeats of all brokers for a moment. Only these words tell that from too few brokers.
ALL_MISSED = "All brokers are currently fenced"


def settings_of(config: KafkaConfig) -> dict[str, str]:
    """What a topic says for itself, whatever the brokers' defaults are."""
    return {
        "cleanup.policy": "delete",
        "retention.ms": "-1",
        "retention.bytes": "-1",
        "unclean.leader.election.enable": "false",
        "min.insync.replicas": str(config.min_insync_replicas),
        "max.message.bytes": str(RECORD_BYTES_MAX),
        "compression.type": "producer",  # else a broker may pack records in a way that no datanode can unpack
        "message.timestamp.type": "LogAppendTime",  # else a broker refuses what comes from a host whose clock is wrong
    }


class Topics:
    """The topics of a cluster's lanes."""

    def __init__(self, brokers: Brokers, cluster_id: str) -> None:
        self._brokers = brokers
        self._cluster_id = cluster_id
        self._known: set[str] = set()

    def name(self, lane: Lane) -> str:
        """Also the transactional id of its writer. The cluster is in it: tokens begin anew in each."""
        return f"{self._brokers.config.topic_prefix}{self._cluster_id}-{str(lane).replace('/', '-')}"

    async def check(self, node_id: str) -> None:
        """Ask the brokers whether they would make a topic as it must be, and let us write there, without making one.

        Raises BadInput where they would not, StoreRefused, StoreUnavailable.
        """
        await self._brokers.reach()
        topic = self.name(Lane(node_id, 0, 0))
        async with told_as_a_store(), self._brokers.admin() as admin:
            self._check_copies(len(admin._client.cluster.brokers()))
            await self._create(admin, topic, only_ask=True)
        await self._check_transactions(topic)

    async def _check_transactions(self, topic: str) -> None:
        """Raises BadInput, StoreRefused. That nobody keeps transactions for now is no reason: a lane waits for it."""
        try:
            async with told_as_a_store(), self._brokers.partition(topic) as partition:
                await partition.fence()
        except StoreUnavailable as error:
            if isinstance(error.__cause__, InvalidTransactionTimeout):
                raise BadInput(
                    "kafka", "its brokers end transactions too early for a lane, which has one open all the time: set "
                    f"transaction.max.timeout.ms={TRANSACTION_MS} or more on each of them, and restart it",
                ) from error  # fmt: skip
            if isinstance(error, StoreRefused):
                raise

    def _check_copies(self, brokers: int) -> None:
        """Raises BadInput where one of several brokers alone would have what is acknowledged."""
        if self._brokers.config.replication_factor == 1 < brokers:
            raise BadInput(
                "kafka.replication_factor", f"with 1 each write is on one of the {brokers} brokers alone, and the loss "
                f"of that would lose acknowledged rows: set {min(3, brokers)}, and min_insync_replicas = 2. metactl "
                "does so where --log-brokers names all of them",
            )  # fmt: skip

    async def ensure(self, lane: Lane, *, to_write: bool = False) -> str:
        """The name of the lane's topic, which exists. Raises BadInput, Damaged, StoreRefused, StoreUnavailable.

        One that was there already is refused to a writer if it could lose what is written. Others take it as it is:
        what a lost datanode has left must be read.
        """
        topic = self.name(lane)
        if not await self.exists(lane):
            async with told_as_a_store(), self._brokers.admin() as admin:
                await self._create(admin, topic, only_ask=False)
            self._known.add(topic)
        elif to_write:
            await self._check_made(topic)
        return topic

    async def _check_made(self, topic: str) -> None:
        wanted = settings_of(self._brokers.config)
        async with told_as_a_store(), self._brokers.admin() as admin:
            (answer,) = await admin.describe_configs([ConfigResource(ConfigResourceType.TOPIC, topic, wanted)])
            (told,) = await admin.describe_topics([topic])
        copies = min((len(partition["replicas"]) for partition in told["partitions"]), default=0)
        found = {name: value for name, value, *_ in answer.resources[0][4]} | {"replication.factor": str(copies)}
        wanted["replication.factor"] = str(self._brokers.config.replication_factor)
        wrong = [
            f"{name}={found.get(name)} in place of {value}"
            for name, value in wanted.items()
            if found.get(name) != value
        ]
        if wrong:
            raise Damaged(
                f"Kafka has a topic {topic} already, which was made by somebody else and could lose what is written "
                f"there: it has {', '.join(wrong)}. Delete it, and let nobody but datanodes make topics of that name"
            )

    async def exists(self, lane: Lane, *, anew: bool = False) -> bool:
        """Whether the lane has its topic, or had it when that was last asked, unless `anew`. Raises StoreUnavailable.

        It asks for the topic's settings. To ask for the topic itself would make one where brokers are set to do so,
        with their own defaults: a single copy that is deleted after a week.
        """
        topic = self.name(lane)
        if anew or topic not in self._known:
            async with told_as_a_store(), self._brokers.admin() as admin:
                asked = ConfigResource(ConfigResourceType.TOPIC, topic, {"min.insync.replicas": None})
                (answer,) = await admin.describe_configs([asked])
                error = for_code(answer.resources[0][0])
                if error is UnknownTopicOrPartitionError:
                    return False
                if error is not NoError:
                    raise error
            self._known.add(topic)
        return True

    @contextlib.asynccontextmanager
    async def using(self, lane: Lane) -> AsyncIterator[None]:
        """As told_as_a_store. A deleted topic only seems to lack a leader, so after a failure exists() asks again."""
        try:
            async with told_as_a_store():
                yield
        except StoreUnavailable:
            self._known.discard(self.name(lane))
            raise

    async def left(self, lanes: Collection[Lane]) -> list[Lane]:
        """Those of the lanes that have a topic still, by one question for all. Raises StoreUnavailable."""
        async with told_as_a_store(), self._brokers.admin() as admin:
            there = set(await admin.list_topics())
        return [lane for lane in lanes if self.name(lane) in there]

    async def delete(self, lane: Lane) -> None:
        """For good. Raises StoreRefused, StoreUnavailable."""
        topic = self.name(lane)
        async with told_as_a_store(), self._brokers.admin() as admin:
            answer = await admin.delete_topics([topic])
            error = for_code(answer.topic_error_codes[0][1])
            if error not in (NoError, UnknownTopicOrPartitionError):
                raise error
        self._known.discard(topic)

    async def _create(self, admin: AIOKafkaAdminClient, topic: str, *, only_ask: bool) -> None:
        config = self._brokers.config
        wanted = NewTopic(topic, 1, config.replication_factor, topic_configs=settings_of(config))
        answer = await admin.create_topics([wanted], validate_only=only_ask)
        _, code, message = answer.topic_errors[0]
        check_created(topic, config.replication_factor, code, message or "")


def check_created(topic: str, copies: int, code: int, message: str) -> None:
    """Judge the answer to the request for a topic. Raises BadInput, StoreRefused, StoreUnavailable."""
    error = for_code(code)
    is_passing = error.retriable or ALL_MISSED in message
    if error is InvalidReplicationFactorError and not is_passing:
        raise BadInput("kafka.replication_factor", f"{copies} cannot be had: {message}")
    if error not in (NoError, TopicAlreadyExistsError):
        refused = StoreUnavailable if is_passing else StoreRefused
        raise refused(f"Kafka makes no topic {topic}: {error.__name__}: {message or error.description}")
