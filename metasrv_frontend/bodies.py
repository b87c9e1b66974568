"""Reading request bodies: bounded one by one and all together, and unpacked within the same bound."""

import asyncio
import functools

import cramjam
from starlette.requests import Request
from zlib_ng import zlib_ng

from groundwork.core.errors import MetasrvError
from groundwork.core.ports import Workers
from metasrv_frontend.core.budget import Share

MEMBERS_MAX = 10_000  # of one gzip body: those who pack in parallel make one for 64 KiB or more
UNPACKED_AT_ONCE = 4
PART_BYTES = 64 << 10  # unpacked at a time: what follows a member is copied at its end


class TooLarge(MetasrvError):
    """One body is over its limit."""


class TooSlow(MetasrvError):
    """A body that did not come within its request's deadline: what it holds is others' to use."""


class UnknownEncoding(MetasrvError):
    """A body that is not packed as it says, or in a way that is not known."""


class Bodies:
    """Reads the bodies of requests. Only a few are unpacked at a time, since each is counted only afterwards."""

    def __init__(self, workers: Workers) -> None:
        self._workers, self._unpacking = workers, asyncio.Semaphore(UNPACKED_AT_ONCE)

    async def read(self, request: Request, bytes_max: int, share: Share, within_ms: float) -> bytes:
        """The body, unpacked. Raises TooLarge, TooSlow, Overloaded, UnknownEncoding."""
        try:
            async with asyncio.timeout(max(0.0, within_ms) / 1000):
                return await self._read(request, bytes_max, share)
        except TimeoutError as error:
            raise TooSlow(f"the body was not here within {within_ms:.0f} ms, the deadline of its request") from error

    async def _read(self, request: Request, bytes_max: int, share: Share) -> bytes:
        encoding = request.headers.get("content-encoding", "identity").lower()
        unpack = {"gzip": unzip, "snappy": unsnap}.get(encoding)
        if unpack is None and encoding not in ("identity", ""):
            raise UnknownEncoding(f"content-encoding {encoding!r} is not gzip or snappy")
        announced = request.headers.get("content-length", "")
        if announced.isdigit() and int(announced) > bytes_max:
            raise TooLarge(f"the body has {announced} bytes, of at most {bytes_max}")
        pieces = []
        size = 0
        async for piece in request.stream():
            size += len(piece)
            if size > bytes_max:
                raise TooLarge(f"the body has more than {bytes_max} bytes")
            share.take(len(piece))
            pieces.append(piece)
        body = b"".join(pieces)
        if unpack is not None:
            async with self._unpacking:
                body = await self._workers.run(functools.partial(unpack, body, bytes_max))
                share.cover(len(body))
        return body


def unsnap(body: bytes, bytes_max: int) -> bytes:
    """Unpack one block of snappy, as Prometheus sends it. Raises TooLarge, UnknownEncoding."""
    try:
        size = cramjam.snappy.decompress_raw_len(body)
        if size > bytes_max:
            raise TooLarge(f"the unpacked body has {size} bytes, of at most {bytes_max}")
        return bytes(cramjam.snappy.decompress_raw(body))
    except cramjam.DecompressionError as error:
        raise UnknownEncoding(f"the body is not a block of snappy: {error}") from error


def unzip(body: bytes, bytes_max: int) -> bytes:
    """Unpack gzip, of several members too. Raises TooLarge; UnknownEncoding for what is not gzip."""
    found = []
    size = at = members = 0
    whole = memoryview(body)
    while at < len(whole):
        members += 1
        if members > MEMBERS_MAX:
            raise TooLarge(f"the body has more than {MEMBERS_MAX} gzip members")
        member = zlib_ng.decompressobj(wbits=31)
        while not member.eof:
            packed = whole[at : at + PART_BYTES]
            if not packed:
                raise UnknownEncoding("the gzip body is cut short")
            try:
                part = member.decompress(packed, bytes_max - size + 1)
            except zlib_ng.error as error:  # type: ignore[misc]  # its stubs call the class an instance
                raise UnknownEncoding(f"the body is not gzip: {error}") from error
            size += len(part)
            if size > bytes_max:
                raise TooLarge(f"the unpacked body has more than {bytes_max} bytes")
            at += len(packed)
            found.append(part)
        at -= len(member.unused_data)
    return b"".join(found)
