"""The program: `datanode-agent --config FILE` serves; `datanode-agent release --config FILE` ends a dead one's lease.

Exit statuses: 0 stopped; 1 a defect; 2 bad input or configuration, one line on stderr; 3 another process took the
node id over, do not start again.
"""

import asyncio
from pathlib import Path

import click

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError
from groundwork.runtime.config import exit_with
from groundwork.runtime.extras import brought_by, quick_imports, warn_of_old_processor

with quick_imports():
    from datanode_agent.agent.folder import DataFolder
    from datanode_agent.config import DatanodeConfig, load
    from datanode_agent.release import begin_witness, release

CONFIG = click.option("--config", "path", type=click.Path(path_type=Path), help="The TOML file of this datanode.")


@click.group(invoke_without_command=True, context_settings={"help_option_names": ["-h", "--help"]})
@CONFIG
@click.option("--fast", is_flag=True, help="On SIGTERM flush and release, without moving regions away first.")
@click.option("--takeover", is_flag=True, help="Take the node id over from a live process with another data folder.")
@click.pass_context
def cli(context: click.Context, path: Path | None, fast: bool, takeover: bool) -> None:
    """Serve table regions as one datanode, under leases of metasrv."""
    if context.invoked_subcommand is None:
        _serve(_load(path), fast, takeover)


@cli.command("release")
@CONFIG
def release_command(path: Path | None) -> None:
    """Give the lease back when every process of this datanode is gone (ExecStopPost= of its unit)."""
    config = _load(path)
    try:
        print(asyncio.run(release(config)))
    except (MetasrvError, OSError) as error:
        exit_with(str(error))


@cli.command("note-log-store")
@CONFIG
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def note_log_store_command(path: Path | None, yes: bool) -> None:
    """Have the object store say that this datanode's log store is the cluster's, where a wrong one came first."""
    config = _load(path)
    with brought_by("datanode"):
        from datanode_agent.logs import note_log, plan_of_note
        from groundwork.runtime.confirming import confirm
        from groundwork.runtime.host_audit import audited
    plan = plan_of_note(config)
    try:
        confirm(yes, plan)
        with audited(plan):
            print(asyncio.run(note_log(config)))
    except MetasrvError as error:
        exit_with(str(error))


def _load(path: Path | None) -> DatanodeConfig:
    if path is None:
        exit_with("--config: name the TOML file of this datanode")
    try:
        return load(path)
    except BadInput as error:
        exit_with(error)


def _serve(config: DatanodeConfig, fast: bool, takeover: bool) -> None:
    folder = DataFolder(Path(config.data_dir), config.cluster_id, config.node_id)
    begin_witness(config, folder)
    warn_of_old_processor()
    with brought_by("datanode"), quick_imports():  # neither the witness nor a release needs these
        import uvloop

        from datanode_agent.environment import of_this_machine
        from datanode_agent.service import Agent
        from groundwork.runtime.process import begin, run

    begin(config.node_id, config.log_level)

    try:
        status = uvloop.run(run(lambda: Agent(config, fast, takeover, of_this_machine(config, folder))))
    except (BadInput, ForeignCluster) as error:
        exit_with(str(error))
    raise SystemExit(status)


def main() -> None:
    """The console script."""
    cli()
