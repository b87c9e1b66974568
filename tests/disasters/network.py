"""Three sites as networks of their own on this machine, with this process as the router between them.

What is cut off or lost here is lost as on a real line: nobody is told, and the kernels send it again, or give up. All
of it is in namespaces that end with this process, however it ends. The sites have addresses of loopback, since programs
talk without certificates only there, and the kernel is told to route these.
"""

import asyncio
import ctypes
import fcntl
import os
import random
import struct
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from metactl.local.layout import Layout
from tests.disasters import LOST, SITES, SLOW_S
from tests.links import readdressed

CLONE_NEWNET = 0x40000000
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000  # linux/if_tun.h
BAD_LINE = 100  # the routing table of what has to pass this program
PACKET_BYTES = 1 << 16
QUEUE_S = 0.1  # what would wait longer in front of a thin line is dropped
SPARE_HOST = 4  # a network like that of a site, for a program whose links alone are to fail
Way = tuple[int, int]


class Network:
    """One for each process, which has a network to itself, made in its main thread.

    A way is a pair of sites: from where, and to where.
    """

    def __init__(self) -> None:
        self._here = _network()
        _begin()
        Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        self._sites: dict[int, int] = {}
        for site in (*SITES, SPARE_HOST):
            self._add(site)
        self._line = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
        fcntl.ioctl(self._line, TUNSETIFF, struct.pack("16sH22x", b"line", IFF_TUN | IFF_NO_PI))
        _ip("link set line up", f"route add default dev line table {BAD_LINE}")
        self._rules = set[str]()
        self._lossy, self._slow = set[Way](), set[Way]()
        self._bytes_a_second: dict[int, float] = {}  # that leave a site with a thin line
        self._busy_until_s: dict[int, float] = {}
        self.thin_bytes = 0  # that thin lines have carried

    def _add(self, site: int) -> None:
        _call("unshare", CLONE_NEWNET)
        self._sites[site] = there = _network()
        _begin()
        _call("setns", self._here, CLONE_NEWNET)
        _ip(
            f"link add name site-{site} type veth peer name uplink netns /proc/{os.getpid()}/fd/{there}",
            f"addr add 127.{site}.0.254/24 dev site-{site} scope global",
            f"link set site-{site} up",
        )
        with self.inside(site):
            _ip(
                f"addr add {address_of(site)}/24 dev uplink scope global",
                "link set uplink up",
                f"route add default via 127.{site}.0.254",
            )

    @contextmanager
    def inside(self, site: int) -> Iterator[None]:
        """What this thread starts meanwhile is in that site."""
        _call("setns", self._sites[site], CLONE_NEWNET)
        try:
            yield
        finally:
            _call("setns", self._here, CLONE_NEWNET)

    def between_sites(self, layout: Layout) -> Layout:
        """The same cluster, in which each process has an address of its site."""
        there = {address: member.site for member in layout.members for address in (member.listen, member.http)}

        def moved(value: str, _here: int) -> str:
            return f"{address_of(there[value])}:{value.rpartition(':')[2]}" if value in there else value

        return readdressed(layout, moved)

    # ---------------------------------------------------------------- what befalls the ways

    def cut(self, *ways: Way) -> None:
        """Nothing passes there from now on."""
        self._rule("priority 1 blackhole", *ways)

    def drop_port(self, way: Way, address: str) -> None:
        """As a firewall does it: nothing passes there to the port of this address, and nobody is told."""
        self._rule(f"ipproto tcp dport {address.rpartition(':')[2]} priority 1 blackhole", way)

    def lose_some(self, *ways: Way) -> None:
        """Some of the packets there are lost from now on."""
        self._lossy |= set(ways)
        self._have_it_carried(*ways)

    def slow(self, *ways: Way) -> None:
        """What passes there takes longer from now on."""
        self._slow |= set(ways)
        self._have_it_carried(*ways)

    def thin(self, site: int, bytes_a_second: float) -> None:
        """All that leaves this site for the others shares one line of this rate from now on."""
        self._bytes_a_second[site], self._busy_until_s[site] = bytes_a_second, 0.0
        self._have_it_carried(*((site, other) for other in SITES if other != site))

    def mend(self) -> None:
        """Everything passes again."""
        _ip(*(f"rule del {rule}" for rule in self._rules))
        self._rules.clear()
        self._lossy.clear()
        self._slow.clear()
        self._bytes_a_second.clear()

    def _rule(self, to: str, *ways: Way) -> None:
        new = {f"iif site-{start} to {address_of(end)} {to}" for start, end in ways} - self._rules
        _ip(*(f"rule add {rule}" for rule in new))
        self._rules |= new

    def _have_it_carried(self, *ways: Way) -> None:
        asyncio.get_running_loop().add_reader(self._line, self._carry)
        self._rule(f"priority 2 lookup {BAD_LINE}", *ways)

    def _carry(self) -> None:
        packet = os.read(self._line, PACKET_BYTES)
        way = packet[13], packet[17]  # the second bytes of both addresses
        if way in self._lossy and random.random() < LOST:
            return
        loop, site = asyncio.get_running_loop(), way[0]
        leaves_s = now_s = loop.time()
        if site in self._bytes_a_second:
            if self._busy_until_s[site] > now_s + QUEUE_S:
                return
            leaves_s = max(now_s, self._busy_until_s[site]) + len(packet) / self._bytes_a_second[site]
            self._busy_until_s[site] = leaves_s
            self.thin_bytes += len(packet)
        loop.call_at(leaves_s + (SLOW_S if way in self._slow else 0.0), os.write, self._line, packet)


def address_of(site: int) -> str:
    """That of all its programs."""
    return f"127.{site}.0.1"


def _network() -> int:
    """The network that this thread is in; it is there while somebody has this open, or is in it."""
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY)


def _begin() -> None:
    """Let a new network route addresses of loopback, and keep one of them for itself."""
    for which in ("all", "default"):
        settings = Path("/proc/sys/net/ipv4/conf", which)
        (settings / "route_localnet").write_text("1")
        (settings / "rp_filter").write_text("0")
    _ip("link set lo up", "addr del 127.0.0.1/8 dev lo", "addr add 127.0.0.1/32 dev lo")


def _ip(*commands: str) -> None:
    subprocess.run(["ip", "-batch", "-"], input="\n".join(commands), text=True, check=True)


def _call(name: str, *arguments: int) -> None:
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        raise OSError(ctypes.get_errno(), name)
