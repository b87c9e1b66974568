"""`metactl dashboard`: the page of metasrv, with what an operator may do there."""

import asyncio
import secrets

import click

from groundwork.client.replica_calls import ReplicaCalls
from groundwork.core.errors import BadInput
from groundwork.runtime.accounts import who
from metactl.context import settings


@click.command()
@click.option("--port", type=click.IntRange(1, 65_535), default=4190, show_default=True, help="Of this machine.")
@click.pass_context
def dashboard(ctx: click.Context, port: int) -> None:
    """Open the dashboard here, and act on it: each change shows its plan and asks. Until Ctrl-C."""
    from groundwork.runtime.http import HttpServer  # these take a while to load
    from metactl.commands.dashboard_server import Dashboard

    mine = settings(ctx)
    addresses, cluster_id = mine.addresses()

    async def serve() -> None:
        calls, key = ReplicaCalls(addresses, cluster_id, mine.tls), secrets.token_urlsafe(24)
        server = HttpServer(Dashboard(calls, who(), key).app(), f"127.0.0.1:{port}")
        try:
            await server.start()
        except BadInput as error:
            raise BadInput("--port", str(error).removeprefix(f"{error.field}: ")) from error
        click.echo(f"open http://127.0.0.1:{port}/#key={key} in a browser: whoever knows it acts in your name")
        try:
            await asyncio.get_running_loop().create_future()
        finally:
            await server.stop()
            await calls.close()

    asyncio.run(serve())


COMMANDS = (dashboard,)
