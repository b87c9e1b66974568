"""`metactl standalone`: metadata, one datanode and a frontend in one process, with all data in one folder or one store.

The first start writes a configuration file for each of the three into the folder, and every start reads them. Each
program would also run by itself with its own. With --store nothing in the folder is needed again: the metadata is in
the object store, too, and whoever starts there ends the process that ran before (groundwork/owned).
"""

import asyncio
import math
import os
import secrets
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec
import uvloop
from rich.console import Console

import datanode_agent.config
import metasrv.config
import metasrv_frontend.config
from datanode_agent.logs import open_kafka
from datanode_agent.service import Agent
from groundwork.core.errors import BadInput
from groundwork.core.words import counted
from groundwork.owned.log import LOG
from groundwork.runtime.accounts import check_not_root_in
from groundwork.runtime.clock import SystemClock
from groundwork.runtime.config import KafkaConfig, ObjectStoreConfig, load_config
from groundwork.runtime.disk import Disk, exists, make_folder
from groundwork.runtime.mounts import check_mounted
from groundwork.runtime.process import Program, Serving, begin, run
from groundwork.runtime.rpc import check_free
from metactl.context import NoHome, SavedContext, write_context
from metactl.local.layout import Toml, how_to_talk, section_of, to_toml
from metactl.local.moving import SETTINGS, move
from metactl.local.ports import OF_A_STANDALONE, is_free
from metactl.local.shared import check_here, check_lived_in, check_log, check_none_lives_in, cluster_in, users_in
from metasrv.main import Replica
from metasrv_frontend.config import FrontendConfig, check_config
from metasrv_frontend.core.users import read_users
from metasrv_frontend.service import Frontend

PORT = 4000
SAY_EVERY_S = 1.0
STUCK_S = 10.0  # a region is tried for as long as the store fails to read its manifest, and that may be for ever
# The settings are written under these names, and are then renamed in this order. Once one counts, all are whole.
# That of the datanode comes first for check_same_log().
DRAFTS = ("datanode.draft", "frontend.draft", "metasrv.draft")


class Standalone:
    """The three as one program. They start together, and each waits by itself for those that it needs.

    `opening` is how many regions do not serve yet. `say` hears when it is ready, and each second until then what the
    start waits for, if that has changed. Where no further region opens for a while, it is ready without the rest.
    """

    def __init__(self, parts: Sequence[Program], opening: Callable[[], int], say: Callable[[str], None]) -> None:
        self._parts, self._opening, self._say = parts, opening, say
        self._said: str | None = None
        self._looked_s = self._opened_s = time.monotonic()
        self._fewest = math.inf  # regions that were still to open

    @property
    def has_started(self) -> bool:
        """Whether it has said that it is ready."""
        return self._said == ""

    def waits_for(self) -> str:
        """What keeps one of them, or the regions at the start, from being ready."""
        why = next(filter(None, (part.waits_for() for part in self._parts)), "")
        if self.has_started:
            return why
        regions, now_s = 0 if why else self._opening(), time.monotonic()
        if why or regions < self._fewest:
            self._fewest, self._opened_s = math.inf if why else regions, now_s
        if regions and now_s - self._opened_s >= STUCK_S:
            self._say(f"it waits no longer for {counted(regions, 'region')} to open: `metactl explain TABLE` says why")
            regions = 0
        why = why or (f"{counted(regions, 'region')} to open" if regions else "")
        if not why or (why != self._said and now_s - self._looked_s >= SAY_EVERY_S):
            self._said, self._looked_s = why, now_s
            self._say(why or "ready")
        return why

    def stop(self) -> None:
        """End the last one. Its end ends the one before it, so that none loses what it needs."""
        self._parts[-1].stop()

    async def run(self) -> int:
        """Until one of them ends."""
        lives = [asyncio.create_task(part.run()) for part in self._parts]
        await asyncio.wait(lives, return_when=asyncio.FIRST_COMPLETED)
        for part, life in zip(reversed(self._parts), reversed(lives), strict=True):
            part.stop()
            await asyncio.wait({life})
        for error in filter(None, [life.exception() for life in lives]):
            raise error
        return max(life.result() for life in lives)


def start(
    folder: Path | None, port: int | None, objects: ObjectStoreConfig | None, kafka: KafkaConfig | None,
    users: Path | None, console: Console, yes: bool,
) -> int:  # fmt: skip
    """Run it until it is told to end; the exit status. Without a folder, in one that goes with it. Raises BadInput."""
    # One that lives there already is not locked out.
    if objects is not None and objects.directory and not exists(Path(objects.directory) / LOG):
        check_mounted(Path(objects.directory), "--store")
    if folder is not None:
        if not exists(folder / SETTINGS[0]):
            check_mounted(folder, "--data")
        return _run(folder, port, objects, kafka, users, console, yes)
    if objects is None:
        raise BadInput("--data", "name a folder for all data, or a shared store by --store")
    with tempfile.TemporaryDirectory(prefix="metasrv-") as temporary:
        return _run(Path(temporary), port, objects, kafka, users, console, yes)


def _run(
    folder: Path, port: int | None, objects: ObjectStoreConfig | None, kafka: KafkaConfig | None,
    users: Path | None, console: Console, yes: bool,
) -> int:  # fmt: skip
    files = [folder / name for name in SETTINGS]
    if not exists(files[0]) and not exists(folder / DRAFTS[0]):
        _rename_drafts(folder)  # the first start may have been cut off between two of them
    missing = [file.name for file in files if not exists(file)]
    if len(missing) == len(files):
        if objects is not None:
            check_log(objects, kafka is not None)
        _check_free(port or PORT)
        write_settings(folder.resolve(), port or PORT, objects, kafka)
    elif missing:  # new ones would be of another cluster than the data
        raise BadInput("--data", f"{folder} lacks {', '.join(missing)}: put it back, or name an empty folder")
    elif port is not None:
        _check_port(port, load_config(files[2], FrontendConfig).http_listen, folder)

    def say(what: str) -> None:
        console.print(f"{_age_s():5.1f} s  {what}", markup=False, highlight=False, soft_wrap=True)

    replica = metasrv.config.load(files[0])
    check_here(folder.resolve(), Path(replica.data_dir))
    check_not_root_in(Path(replica.data_dir), "--data")
    if replica.state == "store":
        check_lived_in(replica.object_store)
    elif replica.state == "replicas" and not exists(Path(replica.data_dir) / "raft" / "journal"):
        check_none_lives_in(replica.object_store)
    if objects is not None and replica.object_store != objects:
        own = Path(replica.object_store.directory).is_relative_to(folder.resolve()) or replica.object_store.sites
        if replica.state != "store" or not own:
            raise BadInput("--store", f"{folder} has its settings already, of another store: leave out one of the two")
        move(files, replica, objects, say, yes)
        replica = metasrv.config.load(files[0])
    datanode = datanode_agent.config.load(files[1])
    frontend = metasrv_frontend.config.load(files[2])
    frontend = check_config(with_users(frontend, replica.object_store, folder / "users", users))
    if datanode.kafka is not None:  # checked before the takeover, which ends the standalone that runs elsewhere
        uvloop.run(open_kafka(datanode, datanode.kafka, SystemClock()))

    def greet() -> None:
        unknown = _make_known(SavedContext(replica.cluster_id, [replica.listen], str(folder.resolve())))
        for line in (*how_to_talk(frontend.http_listen, frontend.postgres_listen, replica.http_listen), *unknown):
            console.print(line, markup=False, highlight=False, soft_wrap=True)

    def program() -> Program:
        metadata = Replica(replica)
        doors = (frontend.http_listen, frontend.postgres_listen, frontend.flight_listen)
        for address in filter(None, (replica.http_listen, datanode.listen, datanode.http_listen, *doors)):
            check_free(address)
        # Whoever has the metadata has all: the one before it has lost it.
        agent = Agent(datanode, takeover=True, is_standalone=True)
        door = Serving(Frontend(frontend, lambda: _why_not_ready(whole, agent)))
        whole: Standalone = Standalone((metadata, agent, door), metadata.opening, say)
        return whole

    begin("standalone", "warning" if sys.stderr.isatty() else frontend.log_level)  # a person wants the last line only
    status: int = uvloop.run(run(program, greet))
    return status


def _why_not_ready(whole: Standalone, agent: Agent) -> str:
    """For /ready of the frontend. Everybody may ask there, and the reason of the datanode may name the store."""
    if agent.waits_for():
        return "the datanode of this standalone is not ready: its own /ready says why"
    return "" if whole.has_started else "this standalone still starts, and opens its regions"


def _make_known(context: SavedContext) -> list[str]:
    """Write the context file. It serves as well without one: then the lines that say how metactl finds it."""
    try:
        write_context(context)
    except (OSError, NoHome) as error:
        named = f"METASRV_ADDR={context.metasrv[0]} METASRV_CLUSTER_ID={context.cluster_id}"
        return [f"metactl does not find it by itself ({error}): set {named}"]
    return []


def check_same_log(named: KafkaConfig | None, folder: Path) -> None:
    """Once it has settings, they count, and not `--log`. Raises BadInput where that means another log."""
    if not exists(file := folder / SETTINGS[1]):
        return
    held, said = datanode_agent.config.load(file).kafka, f"{folder} has its settings already"
    if (named is None) != (held is None):
        where = "in Kafka" if held else "beside the objects"
        raise BadInput(
            "--log", f"{said}, and its log {where}: a backup that is restored into a new standalone moves it"
        )
    if named and held and set(named.bootstrap_servers).isdisjoint(held.bootstrap_servers):
        brokers = ",".join(held.bootstrap_servers)
        raise BadInput("--log-brokers", f"{said}, with {brokers}: leave out --log, or change its datanode.toml")


def _check_free(port: int) -> None:
    """Before the settings are written, which would keep the port. Raises BadInput."""
    taken = [str(port + behind) for behind in OF_A_STANDALONE if not is_free(port + behind)]
    if taken:
        named = f"another program listens on {', '.join(taken)}"
        raise BadInput("--port", f"{named}: end it, or choose other ports, such as by --port {port + 1_000}")


def _check_port(port: int, listens: str, folder: Path) -> None:
    """Who types again what the first start was given, means the same. Raises BadInput for another port."""
    if listens.rpartition(":")[2] != str(port):
        raise BadInput("--port", f"{folder} has its settings already, with {listens}: change its *.toml files instead")


def with_users(frontend: FrontendConfig, objects: ObjectStoreConfig, kept: Path, new: Path | None) -> FrontendConfig:
    """The users that the store holds, in the file `kept`; those of `new` are in the store first. Raises BadInput.

    The store is that of the metadata: the one in frontend.toml is only for COPY, and may be left out.
    """
    if frontend.users_file:
        if new is not None:
            raise BadInput("--users", "frontend.toml names its users_file already: change that one")
        return frontend
    text = ""
    if new is not None:
        try:
            text = new.read_text()
        except (OSError, UnicodeDecodeError) as error:
            raise BadInput("--users", f"cannot read {new}: {error}") from error
        read_users(text)
    held = users_in(objects, text)
    if not held and exists(kept) and kept.stat().st_size:
        cure = "give that file by --users, or delete it to let everybody in"
        raise BadInput("--users", f"{kept} names users, and the store has none: {cure}")
    if not held:
        return frontend
    kept.touch(0o600)
    kept.write_text(held)
    return msgspec.structs.replace(frontend, users_file=str(kept))


def _age_s() -> float:
    """How long this process has lived."""
    started_ticks = int(Path("/proc/self/stat").read_text().rpartition(")")[2].split()[19])
    return time.clock_gettime(time.CLOCK_BOOTTIME) - started_ticks / os.sysconf("SC_CLK_TCK")


def write_settings(
    folder: Path, port: int, objects: ObjectStoreConfig | None = None, kafka: KafkaConfig | None = None
) -> None:
    """Make the folder, with a configuration file for each of the three. Without `objects` these are in it, too.

    The log is beside them, or in `kafka`.
    """
    make_folder(folder)
    address = "127.0.0.1:{}".format
    objects = objects or ObjectStoreConfig(directory=str(folder / "objects"))
    common: Toml = {"cluster_id": cluster_in(objects, secrets.token_hex(16)), "locality": "site-1/zone-a"}
    store: Toml = {"object_store": section_of(objects)}
    log: Toml = {} if kafka is None else {"log_store": "kafka", "kafka": msgspec.structs.asdict(kafka)}
    names = {"metasrv": "metasrv-1", "datanode": "dn-1", "frontend": "frontend-1"}
    own: dict[str, Toml] = {
        "metasrv": {
            "data_dir": str(folder / "metasrv"), "listen": address(port + 1), "http_listen": address(port + 101),
            "state": "store", "peers": {names["metasrv"]: address(port + 1)}, **store,
        },
        "datanode": {
            "data_dir": str(folder / "datanode"), "listen": address(port + 2), "http_listen": address(port + 102),
            "metasrv": [address(port + 1)], "stop": "fast", **store, **log,
        },
        "frontend": {
            "http_listen": address(port), "postgres_listen": address(port + 3), "flight_listen": address(port + 4),
            "metasrv": [address(port + 1)], **store,
        },
    }  # fmt: skip
    for draft in (folder / name for name in DRAFTS):
        # Synced: the cluster's id is in them, and rows are acknowledged soon after.
        Disk().put(draft, to_toml({**common, "node_id": names[draft.stem], **own[draft.stem]}).encode())
    _rename_drafts(folder)


def _rename_drafts(folder: Path) -> None:
    for draft in filter(exists, (folder / name for name in DRAFTS)):
        Disk().replace(draft, draft.with_suffix(".toml"))
