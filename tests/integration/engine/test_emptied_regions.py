"""A region is emptied after a backup has read its log."""

from tests.integration.engine.losing import REGIONS
from tests.integration.engine.test_random_rescues import History


async def test_rows_that_were_deleted_before_their_first_flush_leave_the_backups() -> None:
    """That flush makes no file. So the region seemed unchanged, and each later backup had the deleted rows."""
    history, region = History(0), REGIONS[0]
    try:
        await history.start()
        await history.restart(0)
        await history.write(region, (1, 2))
        await history.hush(region)
        await history.take(0)
        await history.hush(region)
        await history.write(region, (1, 2), deletes=True)
        await history.at[region].engine.flush([region])
        await history.take(0)
        assert (await history.shelf.record()).rows == 0
    finally:
        for node in history.nodes:
            await node.kill()
