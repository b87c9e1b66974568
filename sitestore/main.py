"""`sitestore --config FILE [--rejoin]`: the store of one site; `sitestore begin-again` where it is the last one.

Bad input is one line on stderr and exit code 2.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

import click
import uvloop

from groundwork.core.errors import BadInput, ForeignCluster, MetasrvError
from groundwork.raft.again import NextGeneration, begin_again
from groundwork.raft.unused import clear_unused
from groundwork.runtime.accounts import as_owner_of
from groundwork.runtime.config import exit_with
from groundwork.runtime.confirming import confirm
from groundwork.runtime.disk import exists
from groundwork.runtime.folder import broken, denied
from groundwork.runtime.host_audit import audited
from groundwork.runtime.process import Serving, begin, run
from groundwork.runtime.rpc import check_free
from sitestore.again import LOST, THEN, check_may_begin, first_commands
from sitestore.config import SitestoreConfig, data_folder, load
from sitestore.environment import of_this_machine
from sitestore.service import Service

CONFIG = click.option("--config", "path", type=click.Path(path_type=Path), help="sitestore.toml")


@click.group(invoke_without_command=True, context_settings={"help_option_names": ["-h", "--help"]})
@CONFIG
@click.option("--rejoin", is_flag=True, help="Set damaged files aside, and copy everything from the other sites.")
@click.pass_context
def cli(context: click.Context, path: Path | None, rejoin: bool) -> None:
    """The object store of one site, of three that share nothing."""
    if context.invoked_subcommand is None:
        with _opened(path) as config:
            begin(config.node_id, config.log_level)
            check_free(config.listen)
            uvloop.run(run(lambda: Serving(Service(config, rejoin, of_this_machine(tls=config.tls)))))


@cli.command("begin-again")
@CONFIG
@click.option("--generation", type=int, required=True, help="One more than `generation` in sitestore.toml.")
@click.option("--incomplete", is_flag=True, help="Also from a folder that is known to lack changes. Those are lost.")
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
def begin_again_command(path: Path | None, generation: int, incomplete: bool, yes: bool) -> None:
    """Two of three sites are lost for good: begin a new store from what this one has."""
    plan = f"give up the two other sites for good. {LOST} {THEN}"
    with _opened(path, as_owner=True) as config, ExitStack() as act:

        def take() -> None:
            act.enter_context(audited(plan))

        check_may_begin(config)
        following = NextGeneration(config, incomplete)
        first = uvloop.run(first_commands(following)) if generation == following.number else []  # else it is refused
        print(begin_again(config, generation, first, take, 0, incomplete, lambda: confirm(yes, plan)))
    print(f"{THEN}\n{LOST}")


@contextmanager
def _opened(path: Path | None, as_owner: bool = False) -> Iterator[SitestoreConfig]:
    """The configuration; its data folder is locked until this process ends. Raises BadInput.

    A new folder stays nobody's where the configuration is refused before it is used: the right one may have it.
    """
    if path is None:
        raise BadInput("--config", "name the sitestore.toml of this site")
    config = load(path)
    folder = data_folder(config)
    with as_owner_of(folder.path) if as_owner else nullcontext():
        folder.open(clear_unused)
        try:
            yield config
        except (BadInput, ForeignCluster):
            if folder.made_now and (clear_unused(folder.path) or not exists(folder.path / "raft" / "journal")):
                folder.forget()
            raise


def main() -> None:
    """The console script."""
    try:
        cli()
    except MetasrvError as error:
        exit_with(str(error))
    except PermissionError as error:
        exit_with(str(denied(error)))
    except OSError as error:
        exit_with(broken(error))


if __name__ == "__main__":
    main()
