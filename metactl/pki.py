"""The authority of a cluster, and the certificates that it signs: PEM files in one folder, for its owner's eyes only.

Each certificate says who its holder is, in which role, and how others reach it. It is good for serving and for calling,
but that of an access token only for calling.
"""

import datetime
import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from groundwork.core.errors import BadInput
from groundwork.runtime.config import NodeId, Role, TlsConfig, role_name
from groundwork.runtime.disk import exists, make_folder, sync_folder, write_synced
from groundwork.runtime.token_names import ENDS, HOLDER
from metactl.access_token import packed

AUTHORITY = "authority"
AUTHORITY_DAYS = 3_650
ANOTHER = "make a new one, by the four steps in deploy/certificates.md"
EARLY = datetime.timedelta(hours=1)  # it counts from then on, also on a host whose clock is behind
_TOKEN_NAME = re.compile("[a-z0-9-]{1,50}")  # a common name has at most 64 letters
_USES = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH])


class Authority:
    """That of one folder. Whoever has its key decides who belongs to the cluster."""

    def __init__(self, folder: Path) -> None:
        """Raises BadInput where none can be read there."""
        self._folder = folder
        try:
            trusted = x509.load_pem_x509_certificates((folder / f"{AUTHORITY}.pem").read_bytes())
            key = serialization.load_pem_private_key((folder / f"{AUTHORITY}.key").read_bytes(), None)
        except FileNotFoundError as error:
            raise BadInput(
                "--folder", f"{error.filename} does not exist: name the folder of the authority, or make one by "
                "`metactl pki authority`"
            ) from error  # fmt: skip
        except (OSError, ValueError, TypeError) as error:
            raise BadInput("--folder", f"the authority in {folder} cannot be used: {error}") from error
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise BadInput("--folder", f"the key of the authority in {folder} is not on an elliptic curve: sign by the "
                           "program that made it, or make another authority by `metactl pki authority`")  # fmt: skip
        own = [one for one in trusted if one.public_key() == key.public_key()]
        if not own:
            raise BadInput(
                "--folder", f"{AUTHORITY}.key in {folder} does not belong to {AUTHORITY}.pem there, so nobody would "
                "accept what it signs: name the folder of the authority that the cluster has now"
            )  # fmt: skip
        self._key, self._certificate = key, own[0]
        self.until = self._certificate.not_valid_after_utc
        if self.until <= _now():
            raise BadInput("--folder", f"the authority in {folder} ended on {self.until:%Y-%m-%d}: {ANOTHER}")

    @classmethod
    def begin(cls, folder: Path) -> "Authority":
        """Make a new one. Raises BadInput where one is there."""
        _check_free(folder, [AUTHORITY])
        make_folder(folder, mode=0o700)
        key = ec.generate_private_key(ec.SECP256R1())
        name, until = _common_name("metasrv authority"), _now() + datetime.timedelta(days=AUTHORITY_DAYS)
        unsigned = _unsigned(name, name, key.public_key(), until, is_authority=True)
        _write(folder, AUTHORITY, key, unsigned.sign(key, hashes.SHA256()))
        return cls(folder)

    def issue(self, roles: Mapping[str, Role], hosts: Sequence[str], days: int) -> list[TlsConfig]:
        """One certificate for each name, with its role and all hosts on it. Raises BadInput, and has made none then."""
        for name in roles:
            try:
                msgspec.convert(name, NodeId)
            except msgspec.ValidationError as error:
                raise BadInput("NAME", f"{name!r} is not 1 to 63 of a-z, 0-9 and '-'") from error
        _check_free(self._folder, roles)
        for host in {*self.names(), *roles} & {*hosts}:
            if roles.keys() != {host}:
                raise BadInput(
                    "HOST", f"{host} is also the name of a process, and any other that has it on its certificate could "
                    "pose as that one: name the host in full, as in s1.example.net, or by its address"
                )  # fmt: skip
        for other in self.names():
            for name in roles.keys() & self._hosts_of(other):
                raise BadInput(
                    "NAME", f"{self._folder / other}.pem has {name} as its host, so its holder could pose as {name}: "
                    "take another name, or move that one and its key away, and sign it anew with the host in full"
                )  # fmt: skip
        reached = [_host(host) for host in hosts]
        made = []
        for name, role in roles.items():
            mine = [x509.DNSName(name), x509.UniformResourceIdentifier(role_name(role))]
            made.append(self._issue(name, x509.SubjectAlternativeName([*mine, *reached]), days))
        return made

    def _hosts_of(self, name: str) -> list[str]:
        try:
            said = _read(self._folder / f"{name}.pem").extensions.get_extension_for_class(x509.SubjectAlternativeName)
        except (ValueError, x509.ExtensionNotFound):
            return []
        return said.value.get_values_for_type(x509.DNSName)

    def check_renewable(self, names: Iterable[str]) -> None:
        """Raises BadInput where `renew` would, and changes nothing."""
        for name in names:
            self._said(name)

    def renew(self, names: Iterable[str], days: int | None) -> list[TlsConfig]:
        """For each a new key, and a certificate that says what the old one says, in the place of both.

        Without `days` it is good for as long as the old one was. Raises BadInput, and has renewed none then.
        """
        said = {name: self._said(name) for name in names}
        return [self._issue(name, what, days or self._days_of(name)) for name, what in said.items()]

    def _days_of(self, name: str) -> int:
        old = _read(self._folder / f"{name}.pem")
        return max(1, round((old.not_valid_after_utc - old.not_valid_before_utc) / datetime.timedelta(days=1)))

    def _said(self, name: str) -> x509.SubjectAlternativeName:
        path = self._folder / f"{name}.pem"
        try:
            said = _read(path).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        except (OSError, ValueError, x509.ExtensionNotFound) as error:
            raise BadInput("NAME", f"there is no certificate of {name!r} in {self._folder}: {error}") from error
        if not said.get_values_for_type(x509.UniformResourceIdentifier):
            raise BadInput(
                "NAME", f"{path} says no role, and a new one would not either: move it and its key away, and sign anew "
                "by `metactl pki host` or `metactl pki person` (deploy/certificates.md)"
            )  # fmt: skip
        return said

    def why_shorter(self, made: Iterable[TlsConfig]) -> str:
        """Why some of those end earlier than they were asked to; else empty."""
        if all(_read(Path(one.certificate)).not_valid_after_utc < self.until for one in made):
            return ""
        return f"the authority ends on {self.until:%Y-%m-%d}, and no certificate outlasts it: {ANOTHER}"

    def names(self) -> list[str]:
        """Whose certificates are in the folder."""
        return sorted(path.stem for path in self._folder.glob("*.pem") if path.stem != AUTHORITY)

    def token(self, name: str, role: Role, good_for: datetime.timedelta) -> tuple[str, datetime.datetime]:
        """An access token, and when it ends. Nothing of it is kept here. Raises BadInput."""
        if not _TOKEN_NAME.fullmatch(name):
            raise BadInput("NAME", f"{name!r} is not 1 to 50 of a-z, 0-9 and '-'")
        until = self._until(good_for)
        said = map(x509.UniformResourceIdentifier, (role_name(role), f"{ENDS}{int(until.timestamp())}"))
        calls = x509.ExtendedKeyUsage([ExtendedKeyUsageOID.CLIENT_AUTH])
        key, certificate = self._signed(HOLDER + name, until, x509.SubjectAlternativeName(said), calls)
        return packed(*_pems(key, certificate), (self._folder / f"{AUTHORITY}.pem").read_bytes()), until

    def _issue(self, name: str, said: x509.SubjectAlternativeName, days: int) -> TlsConfig:
        _write(self._folder, name, *self._signed(name, self._until(datetime.timedelta(days=days)), said, _USES))
        paths = (self._folder / file for file in (f"{name}.pem", f"{name}.key", f"{AUTHORITY}.pem"))
        return TlsConfig(*map(str, paths))

    def _until(self, good_for: datetime.timedelta) -> datetime.datetime:
        return min(_now() + good_for, self.until)

    def _signed(
        self, name: str, until: datetime.datetime, *extensions: x509.ExtensionType
    ) -> tuple[ec.EllipticCurvePrivateKey, x509.Certificate]:
        """A new key, and its certificate."""
        key = ec.generate_private_key(ec.SECP256R1())
        unsigned = _unsigned(_common_name(name), self._certificate.subject, key.public_key(), until, is_authority=False)
        for extension in (*extensions, x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())):
            unsigned = unsigned.add_extension(extension, critical=False)
        return key, unsigned.sign(self._key, hashes.SHA256())


def ended_on(certificate: Path) -> str:
    """The day; empty where it is still good, or cannot be read."""
    try:
        until = _read(certificate).not_valid_after_utc
    except (OSError, ValueError):
        return ""
    return until.date().isoformat() if until <= _now() else ""


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def _read(path: Path) -> x509.Certificate:
    return x509.load_pem_x509_certificate(path.read_bytes())


def _common_name(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _host(host: str) -> x509.GeneralName:
    """An address, with or without brackets, or a name."""
    try:
        return x509.IPAddress(ipaddress.ip_address(host[1:-1] if host[:1] + host[-1:] == "[]" else host))
    except ValueError:
        pass
    if not host or not set(host.lower()) <= set("abcdefghijklmnopqrstuvwxyz0123456789.-_"):
        raise BadInput(
            "HOST", f"{host!r} is neither the name of a host nor an address: give one of these, without a port"
        )
    return x509.DNSName(host)


def _unsigned(
    subject: x509.Name, issuer: x509.Name, key: ec.EllipticCurvePublicKey, until: datetime.datetime, is_authority: bool
) -> x509.CertificateBuilder:
    """What all certificates have."""
    usage = x509.KeyUsage(
        digital_signature=not is_authority, key_cert_sign=is_authority, crl_sign=is_authority, content_commitment=False,
        key_encipherment=False, data_encipherment=False, key_agreement=False, encipher_only=False, decipher_only=False,
    )  # fmt: skip
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(_now() - EARLY)
        .not_valid_after(until)
        .add_extension(x509.BasicConstraints(ca=is_authority, path_length=None), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _check_free(folder: Path, names: Iterable[str]) -> None:
    for path in (folder / f"{name}.{kind}" for name in names for kind in ("key", "pem")):
        pem = path.with_suffix(".pem")
        if exists(path) and not exists(pem) and exists(pem.with_suffix(".pem.new")):
            raise BadInput("NAME", f"a command was interrupted before its last step: rename {pem}.new to {pem}")
        if exists(path):
            raise BadInput("NAME", f"{path} exists, and is not overwritten: `metactl pki renew` renews a certificate")


def _pems(key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> tuple[bytes, bytes]:
    secret = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    return secret, certificate.public_bytes(serialization.Encoding.PEM)


def _write(folder: Path, name: str, key: ec.EllipticCurvePrivateKey, certificate: x509.Certificate) -> None:
    """Both are on the disk before either is in its place."""
    bodies = dict(zip((f"{name}.key", f"{name}.pem"), _pems(key, certificate), strict=True))
    for file, body in bodies.items():
        made = folder / f"{file}.new"
        made.touch(0o600)
        write_synced(made, body)
    for file in bodies:
        (folder / f"{file}.new").replace(folder / file)
    sync_folder(folder)
