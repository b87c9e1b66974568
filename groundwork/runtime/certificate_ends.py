"""When certificates end. The standard library does not read that from a file, so this follows RFC 5280, 4.1."""

import binascii
import math
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from groundwork.runtime.config import TlsConfig

_BEGIN, _END = b"-----BEGIN CERTIFICATE-----", b"-----END"
_VERSION = 0xA0  # what a part begins with that certificates of the first version do not have
_UNREADABLE = (OSError, ValueError, IndexError)


class Certificate(NamedTuple):
    """Its end in seconds since 1970, and two names and its public key as it encodes them."""

    end_s: float
    issuer: bytes
    subject: bytes
    key: bytes


def first_in(pem: bytes) -> bytes:
    """The first certificate, as DER: a program's own comes before those that signed it."""
    return binascii.a2b_base64(pem.partition(_BEGIN)[2].partition(_END)[0])


def parse(der: bytes) -> Certificate:
    """It has [version,] serial, algorithm, issuer, validity, subject, key. Raises ValueError, IndexError."""
    at, _ = _part(der, _part(der, 0)[0])
    for _ in range(3 if der[at] == _VERSION else 2):
        at = _part(der, at)[1]
    validity = _part(der, at)[1]
    not_before, subject = _part(der, validity)
    not_after = der[slice(*_part(der, _part(der, not_before)[1]))].decode()
    century = "%y" if len(not_after) == len("991231235959Z") else "%Y"
    ends = datetime.strptime(not_after, f"{century}%m%d%H%M%SZ").replace(tzinfo=UTC)
    key = _part(der, subject)[1]
    return Certificate(ends.timestamp(), der[at:validity], der[subject:key], der[key : _part(der, key)[1]])


def end_s(path: Path) -> float:
    """When the certificate in a PEM file ends, in seconds since 1970; 0, long ago, where it cannot be read."""
    try:
        return parse(first_in(path.read_bytes())).end_s
    except _UNREADABLE:
        return 0.0


def authority_end_s(tls: TlsConfig) -> float:
    """When a certificate stops working because the authority that signed it ends, or one above that.

    Authorities of other names do not count.
    It is infinite where the files cannot be read, or have no such authority. Other checks tell of both.
    """
    try:
        own, *others = _all_in(tls.certificate)
        return _signed_until_s(own, [*others, *_all_in(tls.authority)])
    except _UNREADABLE:
        return math.inf


def _signed_until_s(signed: Certificate, others: Sequence[Certificate]) -> float:
    """A key lasts as long as its best certificate. Of several keys with the issuer's name, any may have signed."""
    above, by_key = [one for one in others if one.subject != signed.issuer], dict[bytes, float]()
    for one in others:
        if one.subject == signed.issuer:
            by_key[one.key] = max(by_key.get(one.key, 0.0), min(one.end_s, _signed_until_s(one, above)))
    return min(by_key.values(), default=math.inf)


def _all_in(path: str) -> list[Certificate]:
    return [parse(first_in(_BEGIN + rest)) for rest in Path(path).read_bytes().split(_BEGIN)[1:]]


def _part(der: bytes, at: int) -> tuple[int, int]:
    """Where the content of the part at this place begins, and where it ends."""
    size, at = der[at + 1], at + 2
    if size >= 0x80:
        after = at + size - 0x80
        size, at = int.from_bytes(der[at:after]), after
    return at, at + size
