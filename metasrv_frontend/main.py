"""`metasrv-frontend --config FILE`."""

from pathlib import Path

import click

from groundwork.core.errors import BadInput
from groundwork.runtime.config import exit_with
from groundwork.runtime.extras import brought_by, quick_imports, warn_of_old_processor

warn_of_old_processor()
with brought_by("frontend"), quick_imports():
    import uvloop

    from groundwork.runtime.process import Serving, begin, run
    from metasrv_frontend.config import check_config, load
    from metasrv_frontend.service import Frontend


@click.command()
@click.option("--config", "path", required=True, type=click.Path(path_type=Path), help="The TOML configuration file.")
def main(path: Path) -> None:
    """Serve SQL and InfluxDB line protocol over HTTP, by writing to and reading from the owners of the regions."""
    try:
        config = check_config(load(path))
        begin(config.node_id, config.log_level)
        uvloop.run(run(lambda: Serving(Frontend(config))))
    except BadInput as error:
        exit_with(error)


if __name__ == "__main__":
    main()
