"""Commands that run a cluster on this machine: demo, and dev up, status and down."""

import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import get_args

import click
import msgspec
from click.core import ParameterSource

from groundwork.core.errors import BadInput
from groundwork.runtime.config import EtcdConfig, KafkaConfig, ObjectStoreConfig
from groundwork.runtime.confirming import confirm
from groundwork.runtime.disk import exists
from groundwork.runtime.extras import warn_of_old_processor
from groundwork.runtime.host_audit import audited
from metactl.context import console, settings
from metactl.drill.waiting import interrupt
from metactl.local.layout import LocalTiming, StoreKind

FAULTS = ("site", "node", "leader", "pause", "restart", "witnessed")


store_option = click.option("--store", default="", metavar="s3://BUCKET[/PREFIX]|/FOLDER",
                            help="Where objects live; credentials and region are those of AWS_*.")  # fmt: skip
endpoint_option = click.option("--store-endpoint", envvar="AWS_ENDPOINT_URL", default="", metavar="URL",
                               help="The S3 server of --store, where it is not that of AWS.")  # fmt: skip


def store_options(default: StoreKind) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Gives a command `--layout`, `--store` and `--store-endpoint`."""
    layout = click.option("--layout", "stores", type=click.Choice(get_args(StoreKind)), default=None,
                          help=f"Objects are in three sites, in two, or in one place ({default}).")  # fmt: skip
    return lambda command: layout(store_option(endpoint_option(command)))


def objects_of(stores: StoreKind | None, store: str, endpoint: str) -> ObjectStoreConfig | None:
    """What --store means; None without it. Raises BadInput."""
    if endpoint and not store.startswith("s3://"):
        source = click.get_current_context().get_parameter_source("store_endpoint")
        if source is ParameterSource.COMMANDLINE:  # that of the environment may be there for others
            raise BadInput("--store-endpoint", "is the S3 server of --store s3://BUCKET, and there is no such --store")
    if not store:
        return None
    if stores not in (None, "shared"):
        raise BadInput("--store", f"with --layout={stores} objects live in the sites themselves: leave out one of both")
    if store.startswith(("/", "./", "../")):
        return ObjectStoreConfig(directory=str(Path(store).resolve()))
    bucket, _, prefix = store.removeprefix("s3://").partition("/")
    if not store.startswith("s3://") or not bucket:
        raise BadInput("--store", f"{store!r} is not of the form s3://BUCKET, s3://BUCKET/PREFIX or /FOLDER")
    return ObjectStoreConfig(s3_bucket=bucket, s3_prefix=prefix.rstrip("/"), s3_endpoint=endpoint)


log_options = (
    click.option("--log", "log_store", type=click.Choice(("objects", "kafka")), default="objects", show_default=True,
                 help="Where the log lives: beside the objects, or in Apache Kafka."),
    click.option("--log-brokers", envvar="KAFKA_BOOTSTRAP_SERVERS", default="localhost:9092", show_default=True,
                 metavar="HOST:PORT,...", help="The brokers of --log=kafka."),
)  # fmt: skip
outside_options = (
    *log_options,
    click.option("--meta", "state", type=click.Choice(("replicas", "etcd")), default="replicas", show_default=True,
                 help="Where the state of metasrv lives: on its own disks, or in etcd."),
    click.option("--meta-endpoints", envvar="ETCDCTL_ENDPOINTS", default="localhost:2379", show_default=True,
                 metavar="HOST:PORT,...", help="The members of --meta=etcd."),
)  # fmt: skip


def outside(command: Callable[..., None]) -> Callable[..., None]:
    """Gives a command the options for what other servers keep: `--log`, `--meta`, and where those are."""
    for option in reversed(outside_options):
        command = option(command)
    return command


def kafka_of(log_store: str, brokers: str) -> KafkaConfig | None:
    """What --log means; None for a log beside the objects. As many brokers as are named keep a topic, up to three."""
    if log_store != "kafka":
        return None
    addresses = tuple(brokers.split(","))
    copies = {"replication_factor": min(3, len(addresses)), "min_insync_replicas": min(2, len(addresses))}
    try:
        return msgspec.convert({"bootstrap_servers": addresses, **copies}, KafkaConfig)
    except msgspec.ValidationError as error:
        raise BadInput("--log-brokers", f"{brokers!r} is not of the form host:port,host:port") from error


def etcd_of(state: str, endpoints: str) -> EtcdConfig | None:
    """What --meta means; None for the disks of metasrv."""
    if state != "etcd":
        return None
    try:
        return msgspec.convert({"endpoints": endpoints.split(",")}, EtcdConfig)
    except msgspec.ValidationError as error:
        raise BadInput("--meta-endpoints", f"{endpoints!r} is not of the form host:port,host:port") from error


@click.command()
@click.option("--fault", type=click.Choice(FAULTS), default="site", show_default=True, help="What is done to it.")
@click.option("--json", "as_json", is_flag=True, help="One JSON object as the last line; the story goes to stderr.")
@click.option("--regions", type=click.IntRange(1, 10_000), default=100, show_default=True)
@click.option("--rows", "rows_max", type=click.IntRange(1, 10_000_000), default=100_000, show_default=True,
              help="At most so many files are loaded.")  # fmt: skip
@click.option("--writers", type=click.IntRange(1, 64), default=8, show_default=True)
@click.option("--interval", "interval_s", type=click.FloatRange(0.05, 60), default=1.0, show_default=True,
              help="Seconds between two samples of a writer.")  # fmt: skip
@click.option("--duration", "duration_s", type=click.FloatRange(0, 3600), default=8.0, show_default=True,
              help="Seconds of live writes around the outage, half before and half after.")  # fmt: skip
@click.option("--lease-ms", type=click.IntRange(200, 600_000), default=3000, show_default=True)
@click.option("--seed", type=int, default=1, show_default=True, help="Which rows are overwritten.")
@store_options("sites")
@outside
@click.option("--input", "input_folder", type=click.Path(exists=True, file_okay=False, path_type=Path),
              default=Path("/usr"), show_default=True, help="The folder whose files are the bulk load.")  # fmt: skip
@click.option("--dir", "folder", type=click.Path(file_okay=False, path_type=Path), default=None,
              help="Where the cluster lives; kept afterwards. Without it: a temporary folder.")  # fmt: skip
@click.option("--picture", type=click.Path(dir_okay=False, path_type=Path), default=Path("build/demo.svg"),
              show_default=True, help="Where the picture goes.")  # fmt: skip
@click.option("--keep", is_flag=True, help="Keep the cluster's folder, with its logs.")
@click.pass_context
def demo(ctx: click.Context, fault: str, as_json: bool, regions: int, rows_max: int, writers: int, interval_s: float,
         duration_s: float, lease_ms: int, seed: int, stores: StoreKind | None, store: str, store_endpoint: str,
         log_store: str, log_brokers: str, state: str, meta_endpoints: str, input_folder: Path, folder: Path | None,
         picture: Path, keep: bool) -> None:  # fmt: skip
    """Run a cluster of three sites here, lose a part of it under load, and prove that nothing acknowledged is lost."""
    from groundwork.runtime.logs import configure_logs  # what a drill needs is slow to load, and the others need none
    from metactl.drill.demo import Drill, Options
    from metactl.drill.report import to_json

    configure_logs("metactl", "warning")

    for number in (signal.SIGINT, signal.SIGTERM):  # either way everything is ended and cleaned up
        signal.signal(number, interrupt)
    as_json = as_json or settings(ctx).output == "json"
    options = Options(
        fault=fault, regions=regions, rows_max=rows_max, writers=writers, interval_s=interval_s, duration_s=duration_s,
        seed=seed, timing=LocalTiming(lease_ms=lease_ms, beat_ms=min(500, lease_ms // 6)), input_folder=input_folder,
        folder=folder, picture=picture, keep=keep, objects=objects_of(stores, store, store_endpoint),
        stores=stores or ("shared" if store else "sites"), kafka=kafka_of(log_store, log_brokers),
        etcd=etcd_of(state, meta_endpoints),
    )  # fmt: skip
    outcome = Drill(options, console(stderr=as_json)).run()
    if as_json:
        click.echo(to_json(outcome))
    sys.exit(0 if outcome.clean else 1)


@click.group()
def dev() -> None:
    """A cluster on this machine to play with."""


dir_option = click.option("--dir", "folder", type=click.Path(file_okay=False, path_type=Path),
                          default=Path(".metasrv-dev"), show_default=True, help="Where it lives.")  # fmt: skip


@dev.command()
@dir_option
@click.option("--detach", is_flag=True, help="Go on in the background; end it by `metactl dev down`.")
@click.option("--lease-ms", type=click.IntRange(200, 600_000), default=3000, show_default=True)
@store_options("shared")
@outside
@click.option("--pid", type=click.IntRange(1), default=None, help="End it when that process ends, as tail --pid does.")
@click.option("--from", "standalone", type=click.Path(exists=True, file_okay=False, path_type=Path), default=None,
              help="Go on with what a standalone has: its --data. With --layout=sites or pair.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask before --from.")
def up(folder: Path, detach: bool, lease_ms: int, stores: StoreKind | None, store: str, store_endpoint: str,
       log_store: str, log_brokers: str, state: str, meta_endpoints: str, pid: int | None,
       standalone: Path | None, yes: bool) -> None:  # fmt: skip
    """Start it, or start it again with the data that it had; Ctrl-C ends it."""
    from metactl.local import dev as machinery

    if standalone is not None and stores not in ("sites", "pair"):
        raise BadInput("--from", "goes with --layout=sites or --layout=pair; on a shared store `--store` is enough")
    if standalone is not None and detach:
        raise BadInput("--from", "asks you to stop the standalone: leave out --detach")
    objects, kafka = objects_of(stores, store, store_endpoint), kafka_of(log_store, log_brokers)
    etcd = etcd_of(state, meta_endpoints)
    owner = machinery.process_of(pid) if pid is not None else None
    if detach:
        given = {
            "--lease-ms": lease_ms, "--layout": stores, "--store": store, "--log": log_store, "--meta": state,
            "--store-endpoint": store_endpoint if objects is not None and objects.s3_bucket else "",
            "--log-brokers": kafka and log_brokers, "--meta-endpoints": etcd and meta_endpoints, "--pid": pid,
        }  # fmt: skip
        options = [f"{name}={value}" for name, value in given.items() if value]
        machinery.detach(folder, options, console())
    else:
        timing = LocalTiming(lease_ms=lease_ms, beat_ms=min(500, lease_ms // 6))
        machinery.run(folder, timing, console(), objects, stores, owner, kafka, etcd, standalone, yes)


@dev.command("status")
@dir_option
def dev_status(folder: Path) -> None:
    """What runs, and how to talk to it."""
    from metactl.local import dev as machinery

    machinery.status(folder, console())


@dev.command("start")
@click.argument("node")
@dir_option
def dev_start(node: str, folder: Path) -> None:
    """Start a process of it again, such as dn-1, or a whole site, such as site-1, and wait until it is ready."""
    from metactl.local import dev as machinery
    from metactl.local.members import start

    start(machinery.running(folder)[0], node, console())


@dev.command("stop")
@click.argument("node")
@click.option("--kill", is_flag=True, help="As the loss of its machine does, and not in order.")
@dir_option
def dev_stop(node: str, kill: bool, folder: Path) -> None:
    """End a process of it, such as dn-1, or a whole site, such as site-1. The others see its loss."""
    from metactl.local import dev as machinery
    from metactl.local.members import stop

    layout, supervisor_pid = machinery.running(folder)
    stop(layout, node, supervisor_pid, kill, console())


@dev.command()
@dir_option
@click.option("--wipe", is_flag=True, help="Delete its data too.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask before --wipe.")
def down(folder: Path, wipe: bool, yes: bool) -> None:
    """End it; its data stays unless --wipe."""
    from metactl.local import dev as machinery

    if wipe and machinery.may_wipe(folder):
        confirm(yes, f"end the cluster in {folder}, and delete all data in {folder}")
    machinery.down(folder, wipe, console())


@click.command()
@click.option("--data", "folder", type=click.Path(file_okay=False, path_type=Path), default=None,
              help="The folder of its settings, and without --store of all data; made if need be.")  # fmt: skip
@store_option
@endpoint_option
@log_options[0]
@log_options[1]
@click.option("--port", type=click.IntRange(1, 65_000), default=None,
              help="Of HTTP, at its first start; the others follow it. [default: 4000]")  # fmt: skip
@click.option("--users", type=click.Path(dir_okay=False, path_type=Path), default=None,
              help="Who may come in from now on (`metactl user`); kept with the data.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask before the data of --data move into --store.")
def standalone(folder: Path | None, store: str, store_endpoint: str, log_store: str, log_brokers: str,
               port: int | None, users: Path | None, yes: bool) -> None:  # fmt: skip
    """Run the whole database in one process: for one machine, and to begin with. Ctrl-C ends it."""
    warn_of_old_processor()
    from metactl.local.standalone import check_same_log, start

    objects, kafka = objects_of(None, store, store_endpoint), kafka_of(log_store, log_brokers)
    if click.get_current_context().get_parameter_source("log_store") is ParameterSource.COMMANDLINE and folder:
        check_same_log(kafka, folder)
    sys.exit(start(folder, port, objects, kafka, users, console(), yes))


@click.command("grow")
@click.argument("folder", type=click.Path(exists=True, file_okay=False, path_type=Path))
@click.option("--config", "path", type=click.Path(exists=True, dir_okay=False, path_type=Path),
              default=Path("/etc/metasrv/sitestore.toml"), show_default=True,
              help="Of the store on this machine.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def grow_command(folder: Path, path: Path, yes: bool) -> None:
    """Have a cluster of three sites go on with what a standalone has: FOLDER is its --data.

    Its large files stay where they are, and the other sites copy them in the background. It says how long the
    standalone will be away, and then asks you to stop it. Interrupted, it goes on when you type the same again.
    """
    from datanode_agent.config import load as load_datanode
    from metactl.local.growing import grow, plan_of
    from metasrv.config import load as load_metasrv
    from sitestore.config import load

    beside, its_datanode = path.with_name("metasrv.toml"), path.with_name("datanode.toml")
    ask = "start metasrv, the datanodes and the frontends of the cluster now: they wait for what the standalone has"
    here = load_metasrv(beside) if exists(beside) else None
    datanode = load_datanode(its_datanode) if exists(its_datanode) else None
    site, plan = load(path), plan_of(folder)
    confirm(yes, plan)
    with audited(plan):
        grow(folder, site, click.echo, lambda: click.echo(ask), here, datanode)


COMMANDS = (demo, dev, standalone, grow_command)
