"""Asking the stores of the sites, each for itself: one that does not answer is a part of the answer."""

import sys
from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor

import grpc

from groundwork.core.errors import BadInput
from groundwork.protos.sitestore.v1 import sitestore_pb2 as pb
from groundwork.protos.sitestore.v1.sitestore_pb2_grpc import OperatorsStub
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.names import look_up_s
from groundwork.runtime.rpc import sync_channel
from metactl.asking import Unreachable

ANSWER_S = 2.0
LEAD_S = 10.0


def statuses(
    addresses: Sequence[str], tls: TlsConfig | None, needs_all: bool = False
) -> Mapping[str, pb.StatusReply | None]:
    """What each says of itself, by its address; None for one that does not answer.

    Raises BadInput where half of them do not take this certificate. A single one is named, and counts as silent.
    With `needs_all` it raises for that one, too: waiting would not help.
    """
    denials: dict[str, str] = {}

    def ask(address: str) -> pb.StatusReply | None:
        patience_s = ANSWER_S + len(addresses) * look_up_s(address)  # gRPC may look them up one after the other
        with sync_channel(address, tls) as channel:
            try:
                return OperatorsStub(channel).Status(pb.StatusRequest(), timeout=patience_s)
            except grpc.RpcError as error:
                if error.code() is grpc.StatusCode.PERMISSION_DENIED:
                    denials[address] = str(error.details())
                return None

    with ThreadPoolExecutor(len(addresses)) as threads:
        found = dict(zip(addresses, threads.map(ask, addresses), strict=True))
    for address, why in denials.items():
        if needs_all or 2 * len(denials) >= len(addresses):
            raise BadInput("--tls-certificate", why)
        sys.stderr.write(f"the store at {address} runs, but does not answer this certificate: {why}\n")
    return found


def room(found: Iterable[pb.StatusReply | None]) -> int | None:
    """How many bytes of new objects they take, as far as is known: two must have room for each, and keep a reserve."""
    free = [
        max(0, reply.free_bytes - reply.reserve_bytes) for reply in found if reply is not None and not reply.witness
    ]
    return sorted(free)[-2] if len(free) > 1 else None


def leader_of(addresses: Sequence[str], tls: TlsConfig | None, to: str) -> str:
    """The address of the leader that the store of that name follows. Raises BadInput, Unreachable."""
    found = {
        reply.node_id: (address, reply) for address, reply in statuses(addresses, tls).items() if reply is not None
    }
    if to not in found:
        raise BadInput("store", f"{to!r} does not answer; those that do: {', '.join(sorted(found)) or 'none'}")
    leader_id = found[to][1].leader_id
    if leader_id not in found:
        raise Unreachable("the stores have no leader that answers: two of three must be up and reach each other")
    return found[leader_id][0]


def lead(addresses: Sequence[str], tls: TlsConfig | None, to: str) -> None:
    """Have the leader hand over to the store of that name. Raises BadInput, Unreachable."""
    address = leader_of(addresses, tls, to)
    with sync_channel(address, tls) as channel:
        try:
            OperatorsStub(channel).Lead(pb.LeadRequest(to=to), timeout=LEAD_S)
        except grpc.RpcError as error:
            raise Unreachable(f"the leader at {address} did not hand over to {to}: {error.details()}") from error
