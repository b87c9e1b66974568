"""A log in etcd that begins with a state which another home had."""

from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from groundwork.core.consensus import StateMachine
from groundwork.core.errors import BadInput, StoreRefused, StoreUnavailable
from groundwork.etcd.client import Client, get, put, unchanged
from groundwork.etcd.log import EtcdLog, Tenure
from groundwork.runtime.config import EtcdConfig

WRITE_S = 60  # for how long nobody else may lead: if this process dies, replicas wait for so long


async def answering(config: EtcdConfig) -> EtcdConfig:
    """The same with the members that answer for one etcd: the other functions ask only the first of them.

    They are at least half of all, and more than answer for any other: one that was set up anew is an etcd of its own.
    Raises BadInput, StoreUnavailable.
    """
    members, failures = dict[int, list[str]](), list[StoreUnavailable]()
    endpoints = dict.fromkeys(config.endpoints)
    for address in endpoints:
        try:
            async with Client(config, address) as etcd:
                await etcd.check_version()
                members.setdefault((await etcd.do()).header.cluster_id, []).append(address)
        except StoreUnavailable as error:
            failures.append(error)
    if not members:
        raise next((error for error in failures if isinstance(error, StoreRefused)), failures[-1])
    most, *others = sorted(members.values(), key=len, reverse=True)
    if 2 * len(most) < len(endpoints) or (others and len(others[0]) == len(most)):
        said = [*(f"one etcd is at {', '.join(same)}" for same in members.values()), *map(str, failures)]
        raise StoreUnavailable(
            f"too many of `etcd.endpoints` do not answer for the same etcd: {'; '.join(said)}. Take those out of "
            "`etcd.endpoints` that are lost, or were set up anew"
        )
    return replace(config, endpoints=tuple(most))


async def check_stopped(config: EtcdConfig, cluster_id: str) -> None:
    """Raises BadInput while a replica of that cluster runs, StoreUnavailable."""
    prefix = f"{config.prefix}{cluster_id}/"
    async with Client(config, config.endpoints[0]) as etcd:
        found = await etcd.do(get(f"{prefix}replicas/", f"{prefix}replicas0"))
    if running := [one.key.decode().rpartition("/")[2] for one in found.responses[0].response_range.kvs]:
        raise BadInput("etcd", f"it has a lease of {', '.join(running)}: stop all metasrv, and wait five seconds")


async def read_stopped(config: EtcdConfig, cluster_id: str, machine: StateMachine) -> None:
    """Give this machine the state of a cluster. Raises as check_stopped does."""
    await check_stopped(config, cluster_id)
    async with Client(config, config.endpoints[0]) as etcd:
        await EtcdLog(f"{config.prefix}{cluster_id}/", machine).catch_up(etcd)


async def begin_with(
    config: EtcdConfig,
    cluster_id: str,
    who: str,
    machine: StateMachine,
    revision: int,
    take: Callable[[], Awaitable[None]],
) -> bool:
    """Keep the state of this machine, which is that after `revision`, as the first snapshot. False where there is one.

    `take` is called when nothing speaks against it, and may still raise. Raises BadInput where there is a leader
    already, StoreUnavailable.
    """
    log = EtcdLog(f"{config.prefix}{cluster_id}/", machine)
    async with Client(config, config.endpoints[0]) as etcd:
        lease, _ = await etcd.grant(WRITE_S)
        try:
            leads = await etcd.do(put(log.leader, who.encode(), lease), only_if=[unchanged(log.leader, 0)])
            if not leads.succeeded:
                raise BadInput(
                    "etcd", f"a metasrv leads there: stop all of them first. After a killed import, wait {WRITE_S} s"
                )
            await log.catch_up(etcd)
            if log.revision:
                return False
            await take()
            # A replica that has begun without the state finds that a record is missing, and starts again with it.
            log.at, log.revision = log.at + 1, revision
            await Tenure(etcd, log, leads.header.revision).compact()
            return True
        finally:
            await etcd.revoke(lease)
