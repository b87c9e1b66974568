"""Configuration files: TOML into a typed struct, with one clear line for whatever is wrong."""

import difflib
import re
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, Literal, NoReturn, TypeVar, Union, get_args, get_origin, get_type_hints

import msgspec
import msgspec.inspect

from groundwork.core.errors import BadInput

T = TypeVar("T")
# Editors on Windows begin a file with it. The codec that drops it is a module, which another account may fail to load.
BYTE_ORDER_MARK = "\ufeff"
_UNKNOWN = re.compile(r"unknown field `(.+)`")
_LOGIN = re.compile(r"(?<=['\"]).*@")  # before the host of a URL, where it may have a password
_NAME = "[a-z0-9][a-z0-9-]{0,62}"
_PORT = r"(?!0)(\d{1,4}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])"


def _text(pattern: str, description: str) -> msgspec.Meta:
    """A string that is wholly of that pattern; a refusal says that the value is not `description`."""
    return msgspec.Meta(pattern=rf"\A{pattern}\Z", description=description)


ClusterId = Annotated[str, _text("[0-9a-f]{32}", "32 hex digits; make one: openssl rand -hex 16")]
NodeId = Annotated[str, _text(_NAME, "1 to 63 of a-z, 0-9 and '-', starting with a letter or digit")]
SiteAndZone = Annotated[str, _text(f"{_NAME}/{_NAME}", "of the form site/zone, as in site-1/zone-a")]
Address = Annotated[
    str, _text(rf"(\[[0-9A-Fa-f:.]+\]|[A-Za-z0-9._-]+):{_PORT}", "of the form host:port with a port from 1 to 65535")
]
# An empty path would mean the current folder, and only a shell takes ~ for the home.
Folder = Annotated[str, _text("(?!~)(?s:.+)", "the path of a folder, written out and without ~")]
Generation = Annotated[int, msgspec.Meta(ge=1, le=1 << 20)]
LogLevel = Literal["debug", "info", "warning", "error"]


class TlsConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """PEM files. With them every gRPC connection is mutual TLS; off loopback a program refuses to start without."""

    certificate: str  # the file of this process's certificate, which carries its node_id and its host name
    key: str  # the file of its private key
    authority: str  # the file with the certificate of the authority that signed all of them


Role = Literal["reader", "operator", "administrator", "frontend", "node"]


def role_name(role: Role) -> str:
    """The name by which a certificate of `metactl pki` says what its holder is. No host or node id is like it."""
    return f"metasrv:{role}"


class Access(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Who may ask for what, by the names on certificates. The same in every file that has it.

    `metactl pki` writes a role on each, which is what these are without this section: set them for certificates of
    another authority, or to let in only some. A certificate with none of these names may ask for nothing.
    """

    readers: tuple[str, ...] = (role_name("reader"),)  # may look, and change nothing
    operators: tuple[str, ...] = (role_name("operator"),)  # may also move regions, pause, use `set`, and take backups
    # Names that may ask for everything that `metactl` can, also for what cannot be undone.
    administrators: tuple[str, ...] = (role_name("administrator"),)
    frontends: tuple[str, ...] = (role_name("frontend"),)  # may do what SQL can: with tables, rows and regions
    nodes: tuple[str, ...] = (role_name("node"),)  # datanodes and replicas of metasrv, each for itself


class ObjectStoreConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Where all data is: three sites that share nothing, one S3 bucket, or one directory that all processes share.

    Set one of `sites`, `s3_bucket` and `directory`, the same in the whole cluster.
    """

    # The gRPC addresses of the `sitestore` of each site, as host:port. That of this process's own site comes first.
    sites: tuple[Address, ...] = ()
    directory: str = ""  # a directory that every datanode and metasrv replica sees
    s3_bucket: str = ""  # the bucket; credentials are AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the environment
    s3_prefix: str = ""  # begins every key, where a bucket is shared with something else
    s3_endpoint: str = ""  # the URL of the store, where it is not at AWS
    s3_region: str = ""  # the region of the bucket
    # What `sites` are shown by a process that has no [tls] of its own: a standalone that goes on in their stores.
    tls: TlsConfig | None = None

    def __post_init__(self) -> None:
        """A template may name the own store first, and then all three. It must not count twice towards a majority."""
        msgspec.structs.force_setattr(self, "sites", tuple(dict.fromkeys(self.sites)))


class KafkaConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Apache Kafka, for `log_store = "kafka"`. The names are those of its own clients, with "_" for ".".

    The same in every file of a cluster, but for the credentials.
    """

    bootstrap_servers: tuple[Address, ...]  # brokers to begin with, as host:port; it finds the others through them
    topic_prefix: str = "metasrv-"  # begins the name of every topic and transactional id: give rights by it
    replication_factor: Annotated[int, msgspec.Meta(ge=1, le=100)] = 3  # so many brokers keep each topic
    # So many of them must have a write before it is acknowledged. It survives the loss of one fewer.
    min_insync_replicas: Annotated[int, msgspec.Meta(ge=1, le=100)] = 2
    # "SSL" is mutual TLS: brokers know this datanode by its certificate. With "SASL_SSL" they know it by a name and a
    # password. The others are for brokers on this machine.
    security_protocol: Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"] = "PLAINTEXT"
    # PEM file of the authority that signed the brokers' certificates. Left out: one of those that this machine trusts.
    ssl_ca_location: str = ""
    ssl_certificate_location: str = ""  # PEM file of the certificate that this datanode shows
    ssl_key_location: str = ""  # PEM file of its private key
    sasl_mechanism: Literal["", "PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"] = ""  # how the password is proved
    sasl_username: str = ""  # the name by which brokers know this datanode then
    sasl_password: str = ""  # the password of that name: let only the datanode read this file

    @property
    def shown(self) -> TlsConfig | None:
        """The files of the certificate that brokers are shown, if there is one."""
        files = TlsConfig(self.ssl_certificate_location, self.ssl_key_location, self.ssl_ca_location)
        return files if files.certificate else None


class EtcdConfig(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An etcd cluster of version 3.5 or newer, for `state = "etcd"`. The names are those of `etcdctl`'s options.

    The same in the files of all replicas, but for the order of `endpoints` and the credentials.
    """

    # Its members, as host:port. A replica uses one at a time: name that of its own site first.
    endpoints: tuple[Address, ...]
    prefix: str = "metasrv/"  # begins every key, and the id of the cluster follows: give rights by it
    # PEM file of the authority that signed the members' certificates: for TLS, without which only members on this
    # machine are taken.
    cacert: str = ""
    cert: str = ""  # PEM file of the certificate that this replica shows, where etcd asks for one
    key: str = ""  # its private key
    user: str = ""  # where etcd has authentication enabled
    password: str = ""  # that of `user`

    @property
    def shown(self) -> TlsConfig | None:
        """The files of the certificate that etcd is shown, if there is one."""
        return TlsConfig(self.cert, self.key, self.cacert) if self.cert else None


def load_config(path: Path, kind: type[T]) -> T:
    """Read and validate a configuration file. Raises BadInput that names the file, the field and what is allowed."""
    return typed_config(path, read_config(path), kind)


def read_config(path: Path) -> dict[str, Any]:
    """What a configuration file says, without any default. Raises BadInput."""
    try:
        raw = path.read_bytes()
    except OSError as error:
        raise BadInput("--config", f"cannot read {path}: {error.strerror}") from error
    try:
        values = tomllib.loads(raw.decode().removeprefix(BYTE_ORDER_MARK))
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise BadInput(str(path), f"not valid TOML: {error}") from error
    for field in _pasted(values):
        raise BadInput(str(path), f"{field}: it has the content of a file: put that into a file, and name it here")
    return values


def _pasted(values: dict[str, Any]) -> Iterator[str]:
    """The settings that have a key or a secret where its file belongs. An error about that file would print it."""
    for name, value in values.items():
        if isinstance(value, dict):
            yield from (f"{name}.{inner}" for inner in _pasted(value))
        elif isinstance(value, str) and ("-----BEGIN " in value or value.startswith("whsec_")):
            yield name


def typed_config(path: Path, values: dict[str, Any], kind: type[T]) -> T:
    """Validate what was read from that file, and add the defaults. Raises BadInput."""
    try:
        return msgspec.convert(values, kind)
    except msgspec.ValidationError as error:
        raise BadInput(str(path), _said(str(error), kind, values)) from error


def _said(message: str, kind: Any, value: Any) -> str:
    """What msgspec found wrong, with the field first and with what is allowed there."""
    found, _, at = message.partition(" - at `")
    in_key = at.startswith("key` in")
    names = re.findall(r"\w+", at.rpartition("$")[2])
    for name in names:
        if msgspec.inspect.is_struct_type(kind):
            kind, value = _plain(get_type_hints(kind, include_extras=True).get(name)), value.get(name)
        else:
            kind, value = get_args(kind)[0], value[int(name)]
    if in_key or at.endswith("[...]`"):  # of a table, and it does not say which
        kind = get_args(kind)[0 if in_key else 1]
    field = f"{'.'.join(name for name in names if not name.isdigit())}: " if names else ""
    if get_origin(kind) is Annotated and isinstance(value, str | dict):
        verb = "has one that is not" if isinstance(value, dict) else "is not"
        return f"{field}{_LOGIN.sub('…@', repr(value))} {verb} {get_args(kind)[1].description}"
    choices = get_args(kind) if get_origin(kind) is Literal else ()
    if choices:
        return f"{field}{found[0].lower()}{found[1:]}: it is one of {', '.join(map(str, choices))}"
    unknown = _UNKNOWN.search(found)
    if unknown and msgspec.inspect.is_struct_type(kind):
        known = msgspec.structs.fields(kind)
        near = difflib.get_close_matches(unknown[1], [f.name for f in known], 1)
        hint = f"did you mean {near[0]}?" if near else f"it may have {', '.join(sorted(f.name for f in known))}"
        return f"{field}unknown field `{unknown[1]}`: {hint}"
    return f"{field}{found[0].lower()}{found[1:]}"


def _plain(kind: Any) -> Any:
    """The type itself where it may also be None."""
    others = [arm for arm in get_args(kind) if arm is not type(None)]
    return others[0] if get_origin(kind) in (Union, UnionType) and len(others) == 1 else kind


def exit_with(error: BadInput | OSError | str, code: int = 2) -> NoReturn:
    """One line on stderr, then a non-zero exit: 2 for bad input or configuration."""
    print(f"error: {error}", file=sys.stderr)
    sys.exit(code)
