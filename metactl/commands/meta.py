"""`metactl meta`: the cluster's metadata leave one home, and go on in another."""

from pathlib import Path

import click

from groundwork.runtime.confirming import confirm
from groundwork.runtime.host_audit import audited
from metactl.commands.operate import command_for


@click.group()
def meta() -> None:
    """Move the cluster's metadata from the disks of metasrv into etcd, or back."""


meta.add_command(command_for("meta-export"), "export")


@meta.command("import")
@click.option("--config", "path", type=click.Path(exists=True, dir_okay=False, path_type=Path), required=True,
              help="The metasrv.toml of this host, as it will be.")  # fmt: skip
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def import_command(path: Path, yes: bool) -> None:
    """Begin with what was exported, in the home that a configuration of metasrv names. Refused where there is data."""
    from metasrv.config import load  # metasrv is slow to load, and the others need it not
    from metasrv.moving_in import move_in

    config = load(path)
    home = "in etcd" if config.state == "etcd" else f"in {config.data_dir}"
    plan = (
        f"begin generation {config.generation} {home}, with the metadata that were exported. No standalone and no "
        "replica of an older generation can go on with them then"
    )
    confirm(yes, plan)
    with audited(plan):
        click.echo(move_in(config))


COMMANDS = (meta,)
