"""Certificates that are renewed while a program runs: every new connection is made with what the files have then.

A connection that is there stays, whatever becomes of the certificate with which it was made.
"""

import asyncio
import binascii
import ssl
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, NoReturn, Protocol, Self, get_args

import grpc
import structlog

from groundwork.core.errors import BadInput, PermissionDenied
from groundwork.runtime.certificate_ends import end_s, first_in, parse
from groundwork.runtime.clock import SystemClock, boottime_ms
from groundwork.runtime.config import Access, Role, TlsConfig, role_name
from groundwork.runtime.names import reach

log = structlog.get_logger()
LOOK_MS = 1_000  # a channel does not look before each call
REFUSED_MS = 1_000  # nor does a caller whose connections break
SHOWN_S, SHOWN_AT_ONCE = 2.0, 16  # how long somebody may take to show his certificate; so many are asked at a time
_KINDS = frozenset({"unary_unary", "unary_stream", "stream_unary", "stream_stream"})
_last_contexts: dict[TlsConfig, ssl.SSLContext] = {}  # of clients: a process has one or two
_last_pems: dict[TlsConfig, list[bytes]] = {}  # the same for gRPC, whose channels are made at any time
_used_ends_s: dict[str, float] = {}  # by the file of a certificate
_refused: dict[str, float] = {}  # the same, of a new one that lacks its key: that is logged once


class Certified(Protocol):
    """Names the PEM files of a certificate and its key."""

    @property
    def certificate(self) -> str: ...

    @property
    def key(self) -> str: ...


def no_passphrase() -> NoReturn:
    """Without this, OpenSSL asks the terminal for one, and the whole program waits."""
    raise OSError("the key has a passphrase: `openssl pkey -in KEY` prints it without")


def context(tls: TlsConfig, is_server: bool) -> ssl.SSLContext:
    """With what the files have now. Without an authority the other side needs no certificate. Raises BadInput."""
    made = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if is_server else ssl.PROTOCOL_TLS_CLIENT)
    made.minimum_version = ssl.TLSVersion.TLSv1_2
    try:
        made.load_cert_chain(tls.certificate, tls.key, no_passphrase)
        if tls.authority:
            made.verify_mode = ssl.CERT_REQUIRED
            made.load_verify_locations(tls.authority)
            if is_server:  # who resumes a session shows no certificate, and before TLS 1.3 that cannot be turned off
                made.minimum_version, made.num_tickets = ssl.TLSVersion.TLSv1_3, 0
    except OSError as error:  # ssl.SSLError too
        raise BadInput("tls", f"cannot use {', '.join(filter(None, _paths(tls)))}: {error}") from error
    return made


def client_context(tls: TlsConfig) -> ssl.SSLContext:
    """The context() of a client. It is cached until the files change, so that a connection need not parse them.

    While they cannot be used, it is the last one that worked. Raises BadInput where none did.
    """
    try:
        pems = tuple(Path(path).read_bytes() for path in _paths(tls) if path)
    except OSError:
        return _last_contexts.get(tls) or context(tls, is_server=False)  # which says what is wrong
    try:
        _last_contexts[tls], _last_pems[tls] = _client_context(tls, pems), list(pems)
    except BadInput:
        if tls not in _last_contexts:
            raise
    return _last_contexts[tls]


@lru_cache(maxsize=8)
def _client_context(tls: TlsConfig, _pems: tuple[bytes, ...]) -> ssl.SSLContext:
    return context(tls, is_server=False)


def why_refused(tls: TlsConfig) -> str:
    """Why whoever has the same authority refuses this program's own certificate; else empty. He only hangs up."""
    return _why_refused_at(tls, int(boottime_ms() // REFUSED_MS))


@lru_cache(maxsize=8)
def _why_refused_at(tls: TlsConfig, _when: int) -> str:
    return _why_refused(tls)


def _why_refused(tls: TlsConfig) -> str:
    """It shows its certificate to itself."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    try:
        calling = context(tls, is_server=False)
        calling.check_hostname, calling.verify_mode = False, ssl.CERT_NONE
        ends = calling.wrap_bio(back, there), context(tls, is_server=True).wrap_bio(there, back, server_side=True)
    except BadInput:
        return ""  # the files of before are in use
    try:
        for end in 2 * ends:
            with suppress(ssl.SSLWantReadError):
                end.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return f"this program's own certificate, {tls.certificate}, is not good: {error.verify_message}"
    except ssl.SSLError as error:  # as for a key that TLS 1.3 does not sign with
        return f"this program's own certificate, {tls.certificate}, is not good: {error.reason}"
    return ""


def is_usable(section: Certified) -> bool:
    """Whether the program would start with what the files have now."""
    try:
        context(TlsConfig(section.certificate, section.key, getattr(section, "authority", "")), is_server=True)
    except BadInput:
        return False
    return True


def check_says_role(tls: TlsConfig | None, access: Access) -> None:
    """Raise BadInput where no datanode would be let in: roles are asked of certificates, and this one says none.

    Those of the others were made as this one was. So an upgrade ends at its first process, and not with the last.
    """
    if tls is None or access.nodes != Access().nodes:
        return
    try:
        said = first_in(Path(tls.certificate).read_bytes())
    except OSError as error:
        raise BadInput("tls.certificate", f"cannot read {tls.certificate}: {error.strerror}") from error
    except binascii.Error as error:
        raise BadInput("tls.certificate", f"{tls.certificate} is not a PEM file: {error}") from error
    if not any(role_name(role).encode() in said for role in get_args(Role)):  # no other name has a colon
        raise BadInput(
            "tls.certificate", f"{tls.certificate} says no role, and without one nobody is let in: sign all anew "
            "before you upgrade another host, or list their names in [access] (deploy/certificates.md)"
        )  # fmt: skip


def check_resumed(pem: bytes) -> None:
    """Raise PermissionDenied where this certificate has ended. gRPC lets TLS resume a session without a look at it."""
    if not pem or 1_000 * parse(first_in(pem)).end_s < SystemClock().wall_ms():
        raise PermissionDenied("the certificate of this session has ended: `metactl pki renew`, and connect anew")


def used_end_s(section: Certified) -> float:
    """The end_s() of a program's own certificate. A new one counts only once its key is there, and can be read."""
    found_s = end_s(Path(section.certificate))
    if found_s and found_s != (before_s := _used_ends_s.setdefault(section.certificate, found_s)):
        try:
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_cert_chain(section.certificate, section.key, no_passphrase)
        except OSError as error:
            if _refused.get(section.certificate) != found_s:
                log.error("certificate_not_renewed", why=str(error), file=section.key)  # noqa: TRY400
            _refused[section.certificate] = found_s
            return before_s
        _used_ends_s[section.certificate] = found_s
    return found_s


def first_end_s(*sections: Certified | None) -> float:
    """When the first of a program's own certificates ends; 0 where it has none that can be read."""
    return min(filter(None, (used_end_s(section) for section in sections if section is not None)), default=0.0)


async def shown_ends_s(addresses: Mapping[str, str], tls: TlsConfig) -> dict[str, float | str]:
    """When the certificate ends that each shows to who connects, by its name; 0 for one that is over.

    For one that is refused for another reason, that reason. Without those that do not answer.
    Raises BadInput where our own cannot be used.
    """
    asking, turns = context(tls, is_server=False), asyncio.Semaphore(SHOWN_AT_ONCE)
    asking.set_alpn_protocols(["h2"])

    async def ask(address: str) -> float | str | None:
        host, _, port = address.rpartition(":")
        try:
            async with turns, asyncio.timeout(SHOWN_S):
                reached = await reach(host.strip("[]"), int(port))
                _, writer = await asyncio.open_connection(sock=reached, ssl=asking, server_hostname=host.strip("[]"))
        except ssl.SSLCertVerificationError as error:
            return 0.0 if "expired" in error.verify_message else error.verify_message.rstrip(".")
        except OSError:  # TimeoutError too
            return None
        certificate = writer.get_extra_info("peercert")
        writer.transport.abort()
        return ssl.cert_time_to_seconds(certificate["notAfter"])

    found = await asyncio.gather(*map(ask, addresses.values()))
    return {name: end_s for name, end_s in zip(addresses, found, strict=True) if end_s is not None}


def _paths(tls: TlsConfig) -> tuple[str, str, str]:
    return tls.certificate, tls.key, tls.authority


class Files:
    """Those of a certificate, and whether they were renewed. `pems` is what was in them at the last look.

    Raises BadInput where this process has never been able to use them.
    """

    def __init__(self, tls: TlsConfig) -> None:
        self.tls = tls
        self._paths = [Path(path) for path in _paths(tls) if path]
        self._times: list[int] = []
        self._refused = ""  # why they could not be used at the last look: that is logged once
        self.pems = _last_pems.get(tls, [])
        if self.pems:
            with suppress(BadInput):  # used_end_s() says what is wrong
                self._look()
        else:
            self._look()

    def renewed(self) -> bool:
        """Whether they changed since the last look, and can be used. Else those of before are used on."""
        try:
            changed, self._refused = self._look(), ""
        except BadInput as error:
            if self._refused != str(error):
                log.error("certificate_not_renewed", why=str(error), means="the one of before is used")  # noqa: TRY400
            self._refused = str(error)
            return False
        if changed and (why := _why_refused(self.tls)):
            log.error("certificate_refused", why=why, means="no new connection works: put a good one there")
        elif changed:
            log.info("certificate_renewed", file=self.tls.certificate)
        return changed

    def _look(self) -> bool:
        try:
            times = [path.stat().st_ctime_ns for path in self._paths]  # which chown and chmod change, too
            if times == self._times:
                return False
            pems = [path.read_bytes() for path in self._paths]
        except OSError as error:
            raise BadInput("tls", f"cannot read {error.filename}: {error.strerror}") from error
        context(self.tls, is_server=True)  # half of a new pair would end every connection
        changed, self._times = pems != self.pems, times  # only now: what kept them from being read may pass
        self.pems = _last_pems[self.tls] = pems
        return changed


def server_context(files: Files) -> ssl.SSLContext:
    """For servers of this program's own."""
    newest = first = context(files.tls, is_server=True)

    def choose(connection: ssl.SSLObject, _name: str | None, _context: ssl.SSLContext) -> None:
        nonlocal newest
        if files.renewed():
            newest = context(files.tls, is_server=True)
        connection.context = newest

    first.sni_callback = choose  # called for each connection, also when it names no host
    return first


def server_credentials(files: Files) -> grpc.ServerCredentials:
    """For servers of gRPC, which asks at each connection, on a thread of its own: None means that it is the same."""

    def now() -> grpc.ServerCertificateConfiguration:
        certificate, key, *authority = files.pems
        return grpc.ssl_server_certificate_configuration([(key, certificate)], *authority)

    def renewed() -> grpc.ServerCertificateConfiguration | None:
        return now() if files.renewed() else None

    return grpc.dynamic_ssl_server_credentials(now(), renewed, bool(files.tls.authority))  # type: ignore[arg-type]


class RenewedChannel:
    """What stubs ask of a channel. Calls begin on the newest of those that `make` made, and end where they began."""

    def __init__(self, make: Callable[[grpc.ChannelCredentials], Any], tls: TlsConfig) -> None:
        self._make, self._files = make, Files(tls)
        self._before = self._newest = self._coming = self._made()
        self._look_ms = boottime_ms() + LOOK_MS

    def _made(self) -> Any:
        certificate, key, authority = self._files.pems
        return self._make(grpc.ssl_channel_credentials(authority, key, certificate))

    def newest(self) -> Any:
        """The channel for the next call."""
        if boottime_ms() >= self._look_ms:
            self._look_ms = boottime_ms() + LOOK_MS
            if self._files.renewed():
                self._coming = self._made()
        if self._coming is not self._newest and self._may_change():
            self._before, self._newest = self._newest, self._coming
        return self._newest

    def _may_change(self) -> bool:
        return True

    def get_state(self, try_to_connect: bool = False) -> grpc.ChannelConnectivity:
        """Whether the next call finds a connection."""
        state: grpc.ChannelConnectivity = self.newest().get_state(try_to_connect)
        return state

    def __getattr__(self, name: str) -> Any:
        return partial(_Method, self, name) if name in _KINDS else getattr(self._newest, name)


class AioChannel(RenewedChannel):
    """In the place of a grpc.aio.Channel."""

    def _may_change(self) -> bool:
        """A connection that works is left only for another: the other side may not have been renewed yet."""
        ready = grpc.ChannelConnectivity.READY
        return self._newest.get_state() is not ready or self._coming.get_state(try_to_connect=True) is ready

    async def close(self, grace: float | None = None) -> None:
        await asyncio.gather(*(channel.close(grace) for channel in (self._before, self._newest, self._coming)))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class SyncChannel(RenewedChannel):
    """In the place of a grpc.Channel."""

    def close(self) -> None:
        self._before.close()
        self._newest.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Method:
    """One method of a stub, whose channel may be another one at each call."""

    def __init__(self, channel: RenewedChannel, kind: str, *arguments: Any, **named: Any) -> None:
        self._channel, self._kind, self._arguments, self._named = channel, kind, arguments, named
        self._on: Any = None
        self._call: Callable[..., Any]

    def __call__(self, *arguments: Any, **named: Any) -> Any:
        newest = self._channel.newest()
        if newest is not self._on:
            self._on, self._call = newest, getattr(newest, self._kind)(*self._arguments, **self._named)
        return self._call(*arguments, **named)
