"""Connections to hosts by their names, also while a name server, or one of a host's addresses, does not answer.

The name server may be in the site that is lost, and a look-up then takes longer than anybody waits for a connection.
So a connection uses the last known addresses, and the name is looked up meanwhile for the next one.
"""

import asyncio
import errno
import ipaddress
import os
import re
import socket
import threading
from collections.abc import Iterable
from concurrent.futures import Future
from contextlib import suppress
from pathlib import Path
from typing import Any

from groundwork.runtime.clock import boottime_ms

HEAD_START_S = 0.25  # of an address, before the next one is tried beside it (RFC 8305)
_known: dict[str, list[str]] = {}  # by name; the address that answered last comes first
_look_ups: dict[str, Future[None]] = {}


def keep_look_ups_short() -> None:
    """Configure the resolvers of gRPC and the C library. Call it before the first connection.

    Settings of the operator are kept. gRPC's own resolver would wait for a name server even for a name in /etc/hosts.
    """
    os.environ.setdefault("GRPC_DNS_RESOLVER", "native")
    with suppress(OSError):  # without that file there is no second name server
        if not re.search(rb"(?m)^options\s.*\btimeout:", Path("/etc/resolv.conf").read_bytes()):
            os.environ.setdefault("RES_OPTIONS", "timeout:1 attempts:5")  # else the second one is asked after 5 s


def look_up_s(address: str) -> float:
    """How long it takes to find the host of host:port; 0 where it is not found."""
    began_ms = boottime_ms()
    try:
        socket.getaddrinfo(address.rpartition(":")[0].strip("[]"), None)
    except (OSError, UnicodeError):
        return 0.0
    return (boottime_ms() - began_ms) / 1000


def look_up_early(addresses: Iterable[str]) -> None:
    """Begin to find the hosts of these host:port. One may be needed first when the name server has just been lost."""
    for host in {address.rpartition(":")[0].strip("[]") for address in addresses} - {*_known}:
        if _is_name(host):
            _under_way(host)


async def reach(host: str, port: int) -> socket.socket:
    """A connection to the first address of the host that answers. Raises OSError."""
    waiting = await _addresses(host)
    tries: dict[asyncio.Task[socket.socket], str] = {}
    try:
        while True:
            if waiting:
                address = waiting.pop(0)
                tries[asyncio.create_task(_connected(address, port))] = address
            patience_s = HEAD_START_S if waiting else None
            done, _ = await asyncio.wait(tries, timeout=patience_s, return_when=asyncio.FIRST_COMPLETED)
            for one in done:
                address = tries.pop(one)
                if one.exception() is None or not (tries or waiting):
                    if host in _known:
                        _known[host] = sorted(_known[host], key=address.__ne__)
                    return one.result()
    finally:
        for one in tries:
            if not one.cancel() and one.exception() is None:
                one.result().close()


async def _connected(address: str, port: int) -> socket.socket:
    family, _, _, _, where = socket.getaddrinfo(address, port, flags=socket.AI_NUMERICHOST)[0]
    connection = socket.socket(family, proto=socket.IPPROTO_TCP)  # only then does asyncio send small pieces at once
    try:
        await _connect(connection, where)
    except BaseException:
        connection.close()
        raise
    return connection


async def _connect(connection: socket.socket, where: tuple[Any, ...]) -> None:
    """uvloop's sock_connect() is not used: it resolves even an IP address, in threads where other look-ups hang."""
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    connection.setblocking(False)
    if (code := connection.connect_ex(where)) == errno.EINPROGRESS:
        loop.add_writer(connection.fileno(), ended.set)
        try:
            await ended.wait()
        finally:
            loop.remove_writer(connection.fileno())
        code = connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
    if code:
        raise OSError(code, os.strerror(code))


def _is_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


async def _addresses(host: str) -> list[str]:
    if not _is_name(host):
        return [host]
    look_up = _under_way(host)
    if host not in _known:
        await asyncio.wrap_future(look_up)
    return list(_known[host])


def _under_way(host: str) -> Future[None]:
    look_up = _look_ups.get(host)
    if look_up is None or look_up.done():
        look_up = Future()
        look_up.set_running_or_notify_cancel()  # it goes on when its caller gives up
        try:  # not in the loop's threads: two names that hang would hold up all others there
            threading.Thread(target=_look_up, args=(host, look_up), name="look-up", daemon=True).start()
        except RuntimeError as error:  # no thread is to be had just now
            look_up.set_exception(OSError(f"{host} cannot be looked up: {error}"))
        _look_ups[host] = look_up
    return look_up


def _look_up(host: str, ended: Future[None]) -> None:
    try:
        found = [str(each[4][0]) for each in socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)]
    except (OSError, UnicodeError) as error:
        ended.set_exception(OSError(f"{host} cannot be looked up: {error}"))
        return
    first = _known.get(host, found)[0]
    _known[host] = sorted(found, key=first.__ne__)
    ended.set_result(None)
