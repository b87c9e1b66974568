"""`metactl dev`: the demo's cluster without the drama. One supervisor process holds it; when that ends, all ends.

The folder keeps cluster.json (ports, cluster id, the supervisor), so that a later `up` finds its data again.
"""

import os
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import msgspec
import psutil
from rich.console import Console

from groundwork.core.errors import BadInput, ForeignCluster, Refused
from groundwork.runtime.config import EtcdConfig, KafkaConfig, ObjectStoreConfig, load_config
from groundwork.runtime.confirming import confirm
from groundwork.runtime.disk import exists, make_folder, sync_folder, write_synced
from groundwork.runtime.host_audit import audited
from metactl.context import SavedContext, called, forget_context, write_context
from metactl.local.cluster import Cluster, ClusterFailed, is_ready
from metactl.local.growing import check_same_log, check_same_state, may_grow, plan_of, settings_of, start_from
from metactl.local.layout import Layout, LocalTiming, StoreKind, how_to_talk, plan_layout, ports_needed
from metactl.local.members import start_asked
from metactl.local.moving import SETTINGS
from metactl.local.ports import PortHolder
from metactl.local.shared import check_log, cluster_in, generation_in, needs_its_cluster
from metasrv.core.cures import DEV_STATE_FILE

DEFAULT = Path(".metasrv-dev")
UP_LOG = "up.log"
UP_DEADLINE_S = 90.0
DOWN_DEADLINE_S = 20.0
POLL_S = 0.1
FORMAT_VERSION = 1
EXIT_BAD_INPUT = 2  # of metactl


class LocalCluster(msgspec.Struct, frozen=True):
    """What cluster.json says. `supervisor_pid` is 0 when it was ended in order."""

    version: int
    cluster_id: str
    ports: list[int]
    timing: LocalTiming
    supervisor_pid: int = 0
    supervisor_since: float = 0.0
    ready: bool = False
    objects: ObjectStoreConfig | None = None
    stores: StoreKind = "shared"
    kafka: KafkaConfig | None = None
    etcd: EtcdConfig | None = None
    standalone: str = ""  # the folder of the one whose data it went on with
    grows: bool = False  # not all of those data may be here yet

    @property
    def runs(self) -> bool:
        """Whether that very supervisor process is alive (a pid may have been given to another since)."""
        try:
            pid = self.supervisor_pid  # an older release wrote down its start as a time of day
            is_it = pid > 0 and self.supervisor_since in (_since_boot_s(pid), psutil.Process(pid).create_time())
            return is_it and psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
        except psutil.Error:
            return False


def _since_boot_s(pid: int) -> float:
    """When a process began. As a time of day that would change whenever the clock is set."""
    return round(psutil.Process(pid).create_time() - psutil.boot_time(), 2)


def read_state(folder: Path) -> LocalCluster | None:
    """What cluster.json says, None where there is none. Raises BadInput when it cannot be read."""
    path = folder / DEV_STATE_FILE
    if not exists(path):
        return None
    try:
        state = msgspec.json.decode(path.read_bytes(), type=LocalCluster)
    except (msgspec.DecodeError, OSError) as error:
        raise BadInput(str(path), f"not the state of a local cluster ({error}): delete {folder}") from error
    if state.version > FORMAT_VERSION:
        raise BadInput(str(path), f"format version {state.version} is newer than this program's, {FORMAT_VERSION}")
    return state


def _claim(folder: Path) -> LocalCluster | None:
    """What was there before a start. Raises BadInput where that runs, or has files that --wipe must not get."""
    before = read_state(folder)
    if before is not None and before.runs:
        raise BadInput("--dir", f"a cluster runs in {folder} already: metactl dev down --dir {folder} ends it")
    if before is None and any(path.name not in (UP_LOG, f"{DEV_STATE_FILE}.new") for path in folder.iterdir()):
        raise BadInput("--dir", f"{folder} has files of something else, which --wipe would delete: name a new folder")
    return before


def _write_state(folder: Path, state: LocalCluster) -> None:
    temporary = folder / f"{DEV_STATE_FILE}.new"
    write_synced(temporary, msgspec.json.encode(state))  # without the cluster's id, its data is of no use
    temporary.replace(folder / DEV_STATE_FILE)
    sync_folder(folder)


def _layout(
    folder: Path, timing: LocalTiming, ports: PortHolder, objects: ObjectStoreConfig | None, stores: StoreKind | None,
    kafka: KafkaConfig | None, etcd: EtcdConfig | None, standalone: Path | None,
) -> tuple[Layout, LocalCluster]:  # fmt: skip
    """The layout of before where its ports are free, else a new one for the same cluster. Raises BadInput."""
    before = _claim(folder)
    if before is not None and stores not in (None, before.stores):
        raise BadInput(
            "--layout", f"the data in {folder} is of --layout={before.stores}: leave it out, or name another --dir"
        )
    if before is not None and objects is not None and before.stores != "shared":
        raise BadInput(
            "--store", f"the data in {folder} is of --layout={before.stores}: leave it out, or name another --dir"
        )
    if before is not None and kafka is not None and before.kafka is None:
        raise BadInput("--log", f"the data in {folder} has its log beside it: leave it out, or name another --dir")
    if before is not None and etcd is not None and before.etcd is None:
        raise BadInput("--meta", f"the state of {folder} is on disks: leave it out, or name another --dir")
    if before is not None and standalone is None and (unfinished := _unfinished(folder, before)):
        raise BadInput("--from", unfinished)
    if before is not None and objects is not None and objects != before.objects:
        _check_store(folder, before, objects)
    if standalone is not None:
        _check_from(standalone, folder, before, kafka)
        check_same_state(standalone, 1, etcd is not None)
    stores = before.stores if before is not None else stores or "shared"
    needed = ports_needed(stores=stores)
    known = before is not None and len(before.ports) == needed and ports.hold(before.ports)
    taken = before.ports if before is not None and known else ports.take(needed)
    cluster_id, grown = "", str(standalone.resolve()) if standalone is not None else ""
    if before is not None:
        cluster_id, objects, grown = before.cluster_id, objects or before.objects, grown or before.standalone
        kafka, etcd = kafka or before.kafka, etcd or before.etcd
    elif objects is not None:
        cluster_id = cluster_in(objects)  # of a standalone, which becomes this cluster
        check_log(objects, kafka is not None)
    elif standalone is not None:
        cluster_id = settings_of(standalone).cluster_id
    layout = plan_layout(
        folder, taken, timing, cluster_id=cluster_id, objects=objects, stores=stores, kafka=kafka, etcd=etcd,
        generation=_generation(folder, "metasrv"), store_generation=_generation(folder, "store"),
    )  # fmt: skip
    return layout, LocalCluster(
        FORMAT_VERSION, layout.cluster_id, taken, timing, objects=objects, stores=stores, kafka=kafka, etcd=etcd,
        standalone=grown, grows=standalone is not None,
    )  # fmt: skip


def _check_store(folder: Path, before: LocalCluster, objects: ObjectStoreConfig) -> None:
    """Raises BadInput where the store is another cluster's."""
    try:
        generation_in(objects, before.cluster_id)
    except ForeignCluster as error:
        raise BadInput("--store", f"{folder} has another cluster than this store: name another --dir") from error


def _unfinished(folder: Path, state: LocalCluster) -> str:
    """What to type where a standalone has not arrived yet, else "". An empty cluster would begin under its id."""
    standalone = Path(state.standalone)
    if not state.grows or not exists(standalone / SETTINGS[0]) or settings_of(standalone).object_store.sites:
        return ""
    return f"the standalone has not arrived in {folder} yet: metactl dev up --dir {folder} --from {standalone}"


class _Replica(msgspec.Struct):
    generation: int = 1


def _generation(folder: Path, kind: str) -> int:
    """That which somebody wrote into the settings of one of that kind, as `begin-again` asks. Raises BadInput."""
    return max((load_config(path, _Replica).generation for path in folder.glob(f"{kind}-?.toml")), default=1)


def _check_from(standalone: Path, folder: Path, before: LocalCluster | None, kafka: KafkaConfig | None) -> None:
    """Before cluster.json names it: that decides what may be wiped, and where the log is. Raises BadInput."""
    cluster_id = may_grow(standalone).cluster_id
    check_same_log(standalone, kafka or (before.kafka if before is not None else None), "--log")
    if before is None:
        return
    first = Path(before.standalone or standalone)
    if before.cluster_id != cluster_id or (exists(first) and not first.samefile(standalone)):
        raise BadInput("--from", f"the data in {folder} is not that of {standalone}: name another --dir")


def run(folder: Path, timing: LocalTiming, console: Console, objects: ObjectStoreConfig | None = None,
        stores: StoreKind | None = None, also_ends_with: psutil.Process | None = None,
        kafka: KafkaConfig | None = None, etcd: EtcdConfig | None = None,
        standalone: Path | None = None, yes: bool = False) -> None:  # fmt: skip
    """Start the cluster and hold it until Ctrl-C or SIGTERM, or until the process given ends.

    It goes on with what the standalone had whose folder is given. It asks before that, unless `yes`.
    """
    make_folder(folder)
    ports = PortHolder()
    ended = threading.Event()
    try:
        layout, state = _layout(folder, timing, ports, objects, stores, kafka, etcd, standalone)
        if standalone is not None:
            confirm(yes, plan_of(standalone))
        state = msgspec.structs.replace(state, supervisor_pid=os.getpid(), supervisor_since=_since_boot_s(os.getpid()))
        with Cluster(layout) as cluster:
            known = read_state(folder) or state  # a store that is new counts once the cluster has run on it
            _write_state(folder, msgspec.structs.replace(state, objects=known.objects))
            console.print(f"starting {layout.said} in {folder}", markup=False)
            if standalone is None:
                cluster.start()
            else:
                with audited(plan_of(standalone)):
                    start_from(standalone, cluster, lambda said: console.print(said, markup=False, soft_wrap=True))
                _write_state(folder, state := msgspec.structs.replace(state, grows=False))
            signal.signal(signal.SIGTERM, lambda *_: ended.set())  # not sooner: a move would go on to its end
            cluster.wait_ready(deadline_s=UP_DEADLINE_S)
            path = write_context(SavedContext(layout.cluster_id, layout.metasrv_addresses, str(folder.resolve())))
            console.print(f"ready; metactl talks to it from now on ({path})", markup=False)
            tell(layout, console)
            # Last: whoever detached it passes on what was printed until now, and uses the context.
            _write_state(folder, msgspec.structs.replace(state, ready=True))
            try:
                hold(cluster, ended, console, also_ends_with)
            except KeyboardInterrupt:
                console.print(f"ended; the data stays in {folder}", markup=False)
        _write_state(folder, msgspec.structs.replace(state, supervisor_pid=0))
    except BadInput as error:
        if standalone is None or error.field not in ("--config", "FOLDER"):  # as `metactl grow` calls them
            raise
        raise BadInput("--from", str(error).removeprefix(f"{error.field}: ")) from error
    finally:
        ports.close()


def hold(cluster: Cluster, ended: threading.Event, console: Console, also_ends_with: psutil.Process | None) -> None:
    """Until it is told to end, or until that process has ended; says which processes of the cluster ended meanwhile."""
    gone: set[str] = set()
    while not ended.wait(POLL_S) and (also_ends_with is None or _lives(also_ends_with)):
        gone.difference_update(start_asked(cluster))
        for member in cluster.layout.members:
            if member.name not in gone and not cluster.running(member.name):
                gone.add(member.name)
                console.print(f"{member.name} ended: {cluster.tail(member.name)}", style="red", markup=False)


def tell(layout: Layout, console: Console) -> None:
    """How to talk to the cluster."""
    me = called()
    first = layout.of("frontend")[0]
    where = "" if layout.folder == DEFAULT.resolve() else f" --dir {shown_path(layout.folder)}"
    lines = [
        *how_to_talk(first.http, first.listen, layout.of("metasrv")[-1].http),
        f"change: {me} migrate 1.0 --to dn-3 --dry-run; {me} drain dn-1 --dry-run",
        f"lose:   {me} dev stop site-1 --kill{where}; {me} explain dn-1; {me} dev start site-1{where}",
        f"end:    {me} dev down{where}",
        f"elsewhere: METASRV_ADDR={','.join(layout.metasrv_addresses)} {me} status",
        "",
    ]
    for line in lines:
        console.print(line, markup=False, highlight=False, soft_wrap=True)


def shown_path(folder: Path) -> str:
    """A path as one would type it here."""
    return str(folder.relative_to(Path.cwd())) if folder.is_relative_to(Path.cwd()) else str(folder)


def _lives(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


def process_of(pid: int) -> psutil.Process:
    """That very process: a pid may be given to another later. Raises BadInput when there is none."""
    try:
        return psutil.Process(pid)
    except psutil.NoSuchProcess as error:
        raise BadInput("--pid", f"no process {pid}") from error


def detach(folder: Path, options: Sequence[str], console: Console) -> None:
    """Run `dev up` with these options as a process of its own, and return when its cluster is ready."""
    make_folder(folder)
    _claim(folder)
    command = [sys.executable, "-m", "metactl.main", "dev", "up", "--dir", str(folder), *options]
    log_path = folder / UP_LOG
    with log_path.open("wb") as log:
        process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True
        )  # fmt: skip
    give_up = time.monotonic() + UP_DEADLINE_S
    while time.monotonic() < give_up:
        state = read_state(folder)
        if state is not None and state.ready and state.supervisor_pid == process.pid:
            console.print(log_path.read_text(), markup=False, highlight=False, soft_wrap=True)
            return
        if process.poll() == EXIT_BAD_INPUT:
            raise Refused("conflict", log_path.read_text().rpartition("error: ")[2].strip())
        if process.returncode is not None:
            break
        time.sleep(POLL_S)
    process.terminate()
    raise ClusterFailed(f"it did not come up: {log_path.read_text()[-1000:]}")


def status(folder: Path, console: Console) -> None:
    """Say what runs. Raises BadInput where no cluster was ever started there."""
    state = read_state(folder)
    if state is None:
        raise BadInput("--dir", f"no cluster in {folder}: metactl dev up --dir {folder}")
    if not state.runs:
        then = _unfinished(folder, state) or f"its data is there: metactl dev up --dir {folder}"
        console.print(f"the cluster in {folder} does not run; {then}")
        return
    layout = plan_layout(folder, state.ports, state.timing, cluster_id=state.cluster_id, stores=state.stores)
    with ThreadPoolExecutor(len(layout.members)) as threads:  # those of a site that hangs take their time together
        answers = list(threads.map(is_ready, (member.http for member in layout.members)))
    for member, ready in zip(layout.members, answers, strict=True):
        word = "[green]ready[/green]" if ready else "[red]not ready[/red]"
        console.print(f"{member.name:<10} site-{member.site}  http://{member.http}  {word}")
    tell(layout, console)


def running(folder: Path) -> tuple[Layout, int]:
    """The cluster there, and the pid of its supervisor. Raises BadInput where none runs."""
    state = read_state(folder)
    if state is None or not state.runs:
        raise BadInput("--dir", f"no cluster runs in {folder}: metactl dev up --dir {folder}")
    layout = plan_layout(folder, state.ports, state.timing, cluster_id=state.cluster_id, stores=state.stores)
    return layout, state.supervisor_pid


def may_wipe(folder: Path) -> bool:
    """Whether there is a cluster to delete. Raises BadInput where that has the only copy of what a standalone had."""
    state = read_state(folder)
    if state is not None and state.standalone:
        _check_elsewhere(folder, Path(state.standalone))
    if state is not None and state.objects is not None and needs_its_cluster(state.objects):
        raise BadInput(
            "--wipe",
            f"{folder} has the metadata of all tables in the object store, and nothing else has them: nobody could read"
            " these any more. They stay without --wipe. `metactl meta export` puts them there, for a standalone",
        )
    return state is not None


def down(folder: Path, wipe: bool, console: Console) -> None:
    """End the supervisor, and with it everything. A cluster that does not run is no error.

    Raises BadInput as `may_wipe` does: a standalone may have moved in since that was asked.
    """
    state = read_state(folder)
    if state is None:
        console.print(f"there is no cluster in {folder}: name its folder by --dir", markup=False)
        return
    if state.runs:
        process = psutil.Process(state.supervisor_pid)
        process.terminate()
        try:
            process.wait(DOWN_DEADLINE_S)
        except psutil.TimeoutExpired:
            process.kill()
    if wipe and may_wipe(folder):
        for path in sorted(folder.iterdir(), key=lambda path: path.name == DEV_STATE_FILE):  # that says what this is
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        folder.resolve().rmdir()
        forget_context(folder)
    console.print("down" + (" and wiped" if wipe else f"; the data stays in {folder}"), markup=False)


def _check_elsewhere(folder: Path, standalone: Path) -> None:
    """Whether a standalone that became this cluster has its data, or was deleted. Raises BadInput."""
    if not exists(standalone / SETTINGS[0]):
        return
    objects = settings_of(standalone).object_store
    if objects.sites or needs_its_cluster(objects):  # its log is ended before its settings name the sites
        raise BadInput(
            "--wipe",
            f"{folder} has all data of the standalone in {standalone}, and nothing else has them."
            f" They stay without --wipe. To be rid of them, delete {standalone} first",
        )
