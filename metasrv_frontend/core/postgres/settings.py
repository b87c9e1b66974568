"""What a connection remembers, and the statements that are about the connection alone: SET, SHOW, BEGIN, COMMIT.

There are no transactions: each statement takes effect at once and for good. The blocks that clients open around
statements are followed, since clients follow them, and whoever rolls a change back is told that it stays.
Only a DROP TABLE in a block waits for the next statement (decision 0037).
"""

import re
from typing import NamedTuple

from metasrv_frontend.core.results import Code, QueryFailed
from metasrv_frontend.core.session import zone_of
from metasrv_frontend.core.sql.quoting import folded, quoted

SERVER_VERSION = "15.0"  # whose catalog is offered: what clients ask depends on it
REPORTED = ("server_version", "server_encoding", "client_encoding", "application_name", "is_superuser",
            "session_authorization", "DateStyle", "IntervalStyle", "TimeZone", "integer_datetimes",
            "standard_conforming_strings", "default_transaction_read_only")  # fmt: skip
_FIXED = {
    "server_version": SERVER_VERSION, "server_version_num": "150000", "server_encoding": "UTF8",
    "client_encoding": "UTF8", "is_superuser": "off", "integer_datetimes": "on", "standard_conforming_strings": "on",
    "transaction_isolation": "read committed", "max_identifier_length": "63", "max_index_keys": "32",
    "lc_collate": "C", "lc_ctype": "C", "default_table_access_method": "heap",
}  # fmt: skip
_CHANGED = {
    "application_name": "", "DateStyle": "ISO, MDY", "IntervalStyle": "postgres", "TimeZone": "UTC",
    "search_path": "public", "extra_float_digits": "1", "client_min_messages": "notice", "bytea_output": "hex",
    "statement_timeout": "0", "lock_timeout": "0", "idle_in_transaction_session_timeout": "0",
    "default_transaction_isolation": "read committed", "default_transaction_read_only": "off",
    "transaction_read_only": "off", "default_transaction_deferrable": "off", "row_security": "on", "jit": "off",
    "xmloption": "content", "check_function_bodies": "on", "default_tablespace": "", "synchronize_seqscans": "on",
    "synchronous_commit": "on", "escape_string_warning": "on", "role": "none",
}  # fmt: skip
SETTINGS_MAX, SETTING_CHARACTERS_MAX = 200, 8_192  # of one connection; of a name with its value
_UNITS_MS = {"": 1, "ms": 1, "s": 1_000, "min": 60_000, "h": 3_600_000}
_IN_PATH = re.compile(r"""(?:"(?>[^"]|"")*+"|'(?>[^']|'')*+'|[^\s,]++)""")
_TIMEOUT = re.compile(r"(\d{1,9})\s*(ms|s|min|h|)")
_SET = re.compile(
    r"SET\s+(?:SESSION\s+|(?P<local>LOCAL)\s+)?"
    r"(?:(?:(?P<zone>TIME\s+ZONE)|(?P<names>NAMES))\s+|(?P<name>[\w.\"]+)(?:\s*+=|\s++TO\s)\s*)(?P<value>.+)",
    re.IGNORECASE | re.DOTALL,
)
_TRANSACTION = re.compile(r"SET\s+(?:SESSION\s+CHARACTERISTICS\s+AS\s+)?TRANSACTION\b", re.IGNORECASE)
_ACCESS = re.compile(r"\bREAD\s+(?:(?P<only>ONLY)|WRITE)\b", re.IGNORECASE)
_SPAN = re.compile(r"INTERVAL\s++'([+-]\d\d:\d\d)'(?:\s++HOUR\s++TO\s++MINUTE)?\s*+", re.IGNORECASE)
_SHOW = re.compile(r"SHOW\s+(?P<name>TIME\s+ZONE|TRANSACTION\s+ISOLATION\s+LEVEL|[\w.\"]+)\s*", re.IGNORECASE)
_RESET = re.compile(r"(?:RESET|DISCARD)\s+(?P<name>[\w.\"]+)\s*", re.IGNORECASE)
_DEALLOCATE = re.compile(r'DEALLOCATE\s+(?:PREPARE\s+)?(?:(?P<plain>\w+)|"(?P<quoted>[^"]+)")', re.IGNORECASE)
_SET_CONFIG = re.compile(  # as Django sets the time zone
    r"SELECT\s+(?:pg_catalog\.)?set_config\("
    r"\s*'(?P<name>TimeZone|search_path|statement_timeout|(?:default_)?transaction_read_only)'\s*,"
    r"\s*'(?P<value>[^']*)'\s*,\s*(?:(?P<local>true|'t')|false|'f')\s*\)(?:\s*AS\s+(?P<alias>\w+))?\s*",
    re.IGNORECASE,
)
# Pools clean a connection with these. Nobody can hold a lock here, or listen.
_UNLOCK = re.compile(r"SELECT\s+(?:pg_catalog\.)?pg_advisory_unlock_all\(\s*\)\s*", re.IGNORECASE)
_CLEAN = re.compile(r"UNLISTEN\s*\*|CLOSE\s+ALL|SET\s+SESSION\s+AUTHORIZATION\s+DEFAULT", re.IGNORECASE)
_BEGIN = frozenset({"BEGIN", "START"})
_END = frozenset({"COMMIT", "END", "ROLLBACK", "ABORT"})
_SAVEPOINTS = frozenset({"SAVEPOINT", "RELEASE"})


class Done(NamedTuple):
    """What a statement about the connection came to: its tag, a row to show, and words for the client."""

    tag: str
    shown: tuple[str, str] | None = None
    warning: str = ""
    forgets: str = ""  # the name of a prepared statement


def session_words(user: str, database: str, schema: str) -> dict[str, str]:
    """What functions such as current_user answer."""
    version = f"PostgreSQL {SERVER_VERSION} (metasrv)"
    return {"user": user, "database": database, "schema": schema, "version": version}


def as_path(*names: str) -> str:
    """A search_path of these databases, with quotes where PostgreSQL shows them."""
    return ", ".join(name if re.fullmatch(r"[a-z_][a-z0-9_]*", name) else quoted(name) for name in names)


def _in_path(path: str) -> list[str]:
    """The names in a search_path: lower case unless quoted."""
    names: list[str] = _IN_PATH.findall(path)
    return [name[1:-1].replace(name[0] * 2, name[0]) if name[0] in "'\"" else folded(name) for name in names]


def of_options(options: str) -> dict[str, str]:
    """The settings that change something here, of those that a client gives as `-c name=value` when it connects."""
    found = {}
    for word in re.findall(r"(?:\\.|\S)+", options):
        name, _, value = re.sub(r"\\(.)", r"\1", word).partition("=")
        name = name.removeprefix("--").removeprefix("-c").replace("-", "_").lower()
        found[name] = value if name == "search_path" else _unquoted(value)
    working = ("search_path", "statement_timeout", "timezone", "default_transaction_read_only")
    return {name: found[name] for name in working if name in found}


class Settings:
    """The settings of one connection, by their names in any case."""

    def __init__(self, user: str, database: str, given: dict[str, str]) -> None:
        self.user = user
        self.database = database
        self._first = {name.lower(): (name, value) for name, value in {**_FIXED, **_CHANGED}.items()}
        self._first["session_authorization"] = ("session_authorization", user)
        self._first["search_path"] = ("search_path", as_path(database))
        self._now = dict(self._first)
        self._lasting: dict[str, tuple[str, str]] = {}  # what holds again behind the block, where SET LOCAL changed it
        for name, value in given.items():
            self.set(name, value)
        self._first = dict(self._now)

    @property
    def schema(self) -> str:
        """The database of tables that are named without one: the first of search_path, as a database is a schema."""
        names = _in_path(self.get("search_path"))
        return next((name for name in names if name not in ("", "$user", "pg_catalog")), self.database)

    @property
    def session(self) -> dict[str, str]:
        """What functions such as current_user answer."""
        return session_words(self.user, self.database, self.schema)

    def get(self, name: str) -> str:
        """Raises QueryFailed for one that is not known."""
        follows = name.lower() == "transaction_read_only" and name.lower() not in self._lasting
        found = self._now.get("default_transaction_read_only" if follows else name.lower())
        if found is None:
            raise QueryFailed(Code.INVALID_ARGUMENTS, f"there is no setting {name!r}")
        return found[1]

    def all(self) -> dict[str, str]:
        """Every one, by its name as PostgreSQL writes it."""
        return dict(self._now.values()) | {"transaction_read_only": self.get("transaction_read_only")}

    def set(self, name: str, value: str) -> None:
        """Raises QueryFailed for a name that is not known, QueryFailed or BadInput for a value that cannot be had."""
        lower = name.lower()
        known, now = self._now.get(lower, (name, ""))
        if lower not in self._now and "." not in name:
            raise QueryFailed(Code.INVALID_ARGUMENTS, f"there is no setting {name!r}")
        if len(name) + len(value) > SETTING_CHARACTERS_MAX or len(self._now) + (lower not in self._now) > SETTINGS_MAX:
            limits = f"at most {SETTINGS_MAX} settings, of {SETTING_CHARACTERS_MAX:,} characters each"
            raise QueryFailed(Code.RESOURCES_EXHAUSTED, f"a connection has {limits}")
        as_it_is = lower == "client_encoding" and _plain(value) == "sql_ascii"  # so psql asks where no locale is set
        if known in _FIXED and _plain(value) != _plain(now) and not as_it_is:
            raise QueryFailed(Code.UNSUPPORTED, f"{known} is always {now} here, not {value!r}")
        if lower == "statement_timeout" and _TIMEOUT.fullmatch(value) is None:
            raise QueryFailed(
                Code.INVALID_ARGUMENTS, f"statement_timeout: {value!r} is not of the form 5000, 5s or 2min"
            )
        if lower == "timezone":
            zone_of(value)
        if lower in ("transaction_read_only", "default_transaction_read_only"):  # clients compare it with "on"
            value = _on_or_off(known, value)
        self._now[lower] = (known, now if known in _FIXED else value)
        self._lasting.pop(lower, None)

    def reset(self, name: str) -> None:
        """As it was when the connection began."""
        if name.lower() == "all":
            kept = self._lasting.keys() & {"transaction_read_only"}
            self._now = self._first | {name: self._now[name] for name in kept}
            self._lasting = {name: self._lasting[name] for name in kept}
        else:
            self.get(name)
            self._now[name.lower()] = self._first.get(name.lower(), (name, ""))
            self._lasting.pop(name.lower(), None)

    def change(self, name: str, value: str | None, local: bool) -> None:
        """As SET does, a local one until `end_block`; None is DEFAULT. Raises as `set` does."""
        lasting = self._lasting.get(name.lower()) or self._now.get(name.lower(), (name, ""))
        if value is None:
            self.reset(name)
        else:
            self.set(name, value)
        if local or name.lower() == "transaction_read_only":
            self._lasting[name.lower()] = lasting

    def end_block(self) -> None:
        """Take back what SET LOCAL changed."""
        self._now.update(self._lasting)
        self._lasting = {}

    @property
    def read_only(self) -> bool:
        """What the block was told, or else the connection."""
        return self.get("transaction_read_only") == "on"

    def take_access(self, verb: str, sql: str) -> None:
        """READ ONLY or READ WRITE, of a statement that begins a block or says how blocks are."""
        if verb in _BEGIN:  # a default that is changed within a block holds from the next one on
            self.change("transaction_read_only", "on" if self.read_only else "off", local=False)
        if (verb in _BEGIN or _TRANSACTION.match(sql)) and (found := _ACCESS.search(sql)):
            name = "default_transaction_read_only" if "CHARACTERISTICS" in sql.upper() else "transaction_read_only"
            self.change(name, "on" if found["only"] else "off", local=False)

    @property
    def timeout_ms(self) -> int:
        """How long a statement may take; 0 is what the frontend gives."""
        found = _TIMEOUT.fullmatch(self.get("statement_timeout"))
        return int(found[1]) * _UNITS_MS[found[2]] if found else 0


def _plain(value: str) -> str:
    """Spellings of one value: utf-8 and UTF8, true and on, Etc/UTC and UTC."""
    lower = value.lower().strip("'\"").replace("-", "").removeprefix("etc/")
    return {"true": "on", "1": "on", "yes": "on", "unicode": "utf8", "gmt": "utc", "default": "utc"}.get(lower, lower)


def _on_or_off(name: str, value: str) -> str:
    """Raises QueryFailed for any other value: its client may believe that it protects."""
    if value.lower() in ("on", "true", "t", "yes", "y", "1"):
        return "on"
    if value.lower() in ("off", "false", "f", "no", "n", "0"):
        return "off"
    raise QueryFailed(Code.INVALID_ARGUMENTS, f"{name}: {value!r} is neither on nor off")


class Block:
    """The transaction block that a client believes in: I none, T one, E one in which a statement failed."""

    def __init__(self) -> None:
        self.status = "I"
        self.changed = False  # whether a statement in it may have changed something, for good
        self._kept = False  # outside of one: whether a change is done that PostgreSQL would take back at an error

    def completed(self) -> None:
        """A statement is done."""
        self._kept = self.changed and self.status == "I"

    def ready(self) -> str:
        """The status at the end of a text, or at a Sync. Outside of a block PostgreSQL commits there."""
        if self.status == "I":
            self.changed = self._kept = False
        return self.status

    def failed(self) -> str:
        """A statement failed: those that follow in the block are refused until it ends. What to add to its error."""
        if self.status == "T":
            self.status = "E"
        return ". There are no transactions here: what was changed before this statement stays" if self._kept else ""

    def check(self, verb: str) -> None:
        """Raises QueryFailed for a statement that must not run, since one before it in its block has failed."""
        if self.status == "E" and verb not in _END:
            raise InFailedBlock

    def step(self, verb: str, sql: str) -> Done | None:
        """BEGIN, COMMIT and the like; None for any other statement."""
        if verb in _BEGIN:
            self.status, self.changed = "T", self.changed and self.status == "T"
            return Done("START TRANSACTION" if verb == "START" else "BEGIN")
        if verb in _SAVEPOINTS:
            return Done(verb)
        if verb not in _END:
            return None
        if re.search(r"\bAND\s+CHAIN\b", sql, re.IGNORECASE):
            raise QueryFailed(Code.UNSUPPORTED, f"AND CHAIN is not supported: write {verb}, and then BEGIN")
        back = verb in ("ROLLBACK", "ABORT")
        if back and re.match(r"\w+\s+(?:\w+\s+)?TO\b", sql, re.IGNORECASE):
            self.status = "T" if self.status == "E" else self.status
            return Done("ROLLBACK", warning=self._stays())
        warning = self._stays() if back or self.status == "E" else ""
        tag = "ROLLBACK" if back or self.status == "E" else "COMMIT"
        self.status, self.changed = "I", False
        return Done(tag, warning=warning)

    def _stays(self) -> str:
        return "there are no transactions here: what was changed before this ROLLBACK stays" if self.changed else ""


class InFailedBlock(QueryFailed):
    """A statement behind one that failed, in the same block."""

    def __init__(self) -> None:
        super().__init__(Code.INVALID_ARGUMENTS, "a statement before this one failed: end the block with ROLLBACK")


def config_column(sql: str) -> str:
    """The name of the one column of a query that only changes its connection; "" for any other statement."""
    if _UNLOCK.fullmatch(sql):
        return "pg_advisory_unlock_all"
    found = _SET_CONFIG.fullmatch(sql)
    return (found["alias"] or "set_config").lower() if found else ""


def about_settings(verb: str, sql: str, settings: Settings) -> Done | None:
    """Run a statement about settings, or one that cleans the connection; None for others. Raises QueryFailed."""
    if verb == "SELECT" and _UNLOCK.fullmatch(sql):
        return Done("SELECT", (config_column(sql), ""))
    if _CLEAN.fullmatch(sql):
        return Done("CLOSE CURSOR ALL" if verb == "CLOSE" else verb)
    if verb == "DEALLOCATE" and (found := _DEALLOCATE.fullmatch(sql)):
        plain = (found["plain"] or "").lower()
        return Done("DEALLOCATE ALL") if plain == "all" else Done("DEALLOCATE", forgets=found["quoted"] or plain)
    if verb == "SELECT" and (found := _SET_CONFIG.fullmatch(sql)):
        settings.change(found["name"], found["value"], bool(found["local"]))
        return Done("SELECT", (config_column(sql), settings.get(found["name"])))
    if verb == "SET":
        if _TRANSACTION.match(sql):
            return Done("SET")
        found = _SET.fullmatch(sql)
        if found is None:
            raise QueryFailed(Code.INVALID_SYNTAX, "write SET name = value")
        value = _unquoted(found["value"])
        name = "TimeZone" if found["zone"] else "client_encoding" if found["names"] else _unquoted(found["name"])
        if found["zone"] and (span := _SPAN.fullmatch(found["value"])):  # so Sequelize begins each connection
            value = span[1]
        if name.lower() == "search_path":
            value = as_path(*_in_path(found["value"]))
        settings.change(name, None if found["value"].upper() == "DEFAULT" else value, bool(found["local"]))
        return Done("SET")
    if verb in ("RESET", "DISCARD") and (found := _RESET.fullmatch(sql)):
        if verb == "RESET" or found["name"].upper() == "ALL":
            settings.reset(_unquoted(found["name"]))
        return Done("RESET" if verb == "RESET" else f"DISCARD {found['name'].upper()}")
    if verb == "SHOW" and (found := _SHOW.fullmatch(sql)):
        name = " ".join(found["name"].upper().split())
        name = {"TIME ZONE": "TimeZone", "TRANSACTION ISOLATION LEVEL": "transaction_isolation"}.get(
            name, _unquoted(found["name"])
        )
        if name.upper() not in ("TABLES", "VIEWS", "DATABASES", "SCHEMAS", "VARIABLES"):
            return Done("SHOW", (name, settings.get(name)))
    return None


def _unquoted(value: str) -> str:
    """A list of values keeps its commas, each value loses its quotes."""
    parts = [part.strip() for part in value.split(",")]
    return ", ".join(
        part[1:-1] if len(part) > 1 and part[0] == part[-1] and part[0] in "'\"" else part for part in parts
    )
