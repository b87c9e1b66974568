"""Hosts are known by their names, as in the guide, and a name server is lost together with the site that leads."""

import asyncio
import socket
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path
from socketserver import DatagramRequestHandler, UDPServer
from threading import Thread

import pytest

from groundwork.runtime.config import Role, TlsConfig
from metactl import pki
from metactl.local.layout import Layout
from tests.disasters import SITES
from tests.disasters.network import Network, address_of
from tests.disasters.processes import ON_PROCESSES, Processes
from tests.links import readdressed

pytestmark = ON_PROCESSES
NAMES = {address_of(site): f"s{site}.example.net" for site in SITES}
HEAD_BYTES, TYPE_A = 12, b"\0\1"  # RFC 1035, 4.1


class Answer(DatagramRequestHandler):
    """A name server that knows the IPv4 addresses of the three hosts."""

    def handle(self) -> None:
        asked = self.rfile.read()
        end = asked.index(0, HEAD_BYTES)
        host, kind = asked[HEAD_BYTES + 1 : HEAD_BYTES + 3].decode().lower(), asked[end + 1 : end + 3]
        found = [at for at, name in NAMES.items() if name.startswith(f"{host}.") and kind == TYPE_A]
        self.wfile.write(asked[:2] + struct.pack(">5H", 0x8180, 1, len(found), 0, 0) + asked[HEAD_BYTES : end + 5])
        for address in found:
            self.wfile.write(struct.pack(">3HIH", 0xC000 | HEAD_BYTES, 1, 1, 60, 4) + socket.inet_aton(address))


@contextmanager
def _name_server(network: Network, site: int) -> Iterator[None]:
    with network.inside(site):
        server = UDPServer((address_of(site), 53), Answer)
    with server:
        Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield
        finally:
            server.shutdown()


@contextmanager
def _in_etc(file: Path, lines: list[str]) -> Iterator[None]:
    """For this process and those that it starts, which have their mounts to themselves."""
    file.write_text("".join(f"{line}\n" for line in lines))
    subprocess.run(["mount", "--bind", file, f"/etc/{file.name}"], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", f"/etc/{file.name}"], check=True)


class Named(Processes):
    """The cluster of the disasters, whose programs know each other by name. The test knows their addresses."""

    def __init__(self, folder: Path, network: Network) -> None:
        authority = pki.Authority.begin(folder / "tls")

        def tls(name: str) -> TlsConfig:
            role: Role = "administrator" if name == "operator" else "frontend" if name.startswith("fe-") else "node"
            return authority.issue({name: role}, [*NAMES, *NAMES.values()], days=1)[0]

        (folder / "cluster").mkdir()
        super().__init__(folder / "cluster", network, tls=tls)

    def _as_told(self, layout: Layout) -> Layout:
        served = [member for member in layout.members if member.kind != "frontend"]
        named = {one.listen: one.listen.replace(address_of(one.site), NAMES[address_of(one.site)]) for one in served}
        told = readdressed(layout, lambda value, _: named.get(value, value)).members
        members = (
            replace(one, settings={**new.settings, "listen": one.listen, "advertise": new.listen})
            if one in served
            else replace(one, settings=new.settings)
            for one, new in zip(layout.members, told, strict=True)
        )
        return replace(layout, members=tuple(members))

    async def told(self, site: str) -> None:
        """An operator in that site, who has only names, reads that one store is away."""
        assert self._tls is not None
        words = [
            f"--metasrv={','.join(str(one.settings['advertise']) for one in self._layout.of('metasrv'))}",
            f"--tls-certificate={self._tls.certificate}", f"--tls-key={self._tls.key}",
            f"--tls-authority={self._tls.authority}", "stores",
        ]  # fmt: skip

        def is_right() -> bool:
            with self._network.inside(int(site)):
                done = subprocess.run(
                    [sys.executable, "-m", "metactl.main", *words], capture_output=True, text=True, check=False
                )
            print((done.stdout + done.stderr).partition("\n")[0])
            return done.stdout.startswith("no other site may be lost now")

        await self._until("`metactl stores` finds two stores", is_right)


@pytest.mark.parametrize("in_hosts", [False, True], ids=["a second name server", "the names are in hosts"])
@pytest.mark.heavy
def test_a_site_is_lost_with_its_name_server(network: Network, tmp_path: Path, in_hosts: bool) -> None:
    """Each look-up took longer than a connection may, so nothing was written until that site was back."""
    with ExitStack() as stack:
        sites = (1,) if in_hosts else (1, 2)
        for site in sites:
            stack.enter_context(_name_server(network, site))
        hosts = [f"{address} {name}" for address, name in NAMES.items() if in_hosts]
        stack.enter_context(_in_etc(tmp_path / "hosts", ["127.0.0.1 localhost", *hosts]))
        stack.enter_context(_in_etc(tmp_path / "resolv.conf", [f"nameserver {address_of(site)}" for site in sites]))
        stack.enter_context(_in_etc(tmp_path / "nsswitch.conf", ["hosts: files dns"]))
        processes = Named(tmp_path, network)
        stack.enter_context(processes.cluster)
        stack.callback(network.mend)
        processes.begin()
        asyncio.run(processes.befalls("lead 1, cut 1-2 1-3, kill 1, writes, told 2, mend, start 1"))
        processes.end()
