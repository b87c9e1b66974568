"""Two of three sites are lost for good: what the third begins again with, while no process of it runs."""

from collections.abc import Sequence

from groundwork.core.errors import AlreadyExists, BadInput, NotFound
from groundwork.objects import generations
from groundwork.owned.ended import has_metadata
from groundwork.raft.again import NextGeneration
from sitestore.config import SitestoreConfig
from sitestore.core import commands
from sitestore.core.names import Names

LOST = (
    "Lost is what only the two other sites had. That is every row that they acknowledged since this site last heard "
    "them, and no command can count those. A backup may have them: see `metactl restore --to`. Lost are also the "
    "files that this site still had to copy. `metactl stores` counts these, once all three stores are up. "
    "Rows, columns and tables that were deleted in that time may be back: delete them again. "
    "With the log in Kafka, older writes and deletes that this site had in no file may be lost, too."
)
THEN = (
    "metasrv has to begin again, too, unless its metadata are in these stores, as those of a standalone are. Once the "
    "stores are up, stop all metasrv, and type `metasrv begin-again` on one host. No datanode serves until then."
)


def check_may_begin(config: SitestoreConfig) -> None:
    """Raise BadInput for a site that could not go on alone."""
    if config.witness == config.node_id:
        raise BadInput(
            "witness", "this one has the names of all objects, and hardly any object: bring back another site"
        )


class LastStore:
    """The small objects of the last site, before its next generation begins: that begins with what is created here."""

    def __init__(self, generation: NextGeneration) -> None:
        slices, behind = generation.state()
        self._names = Names.restored(slices) if slices else Names()
        for command in behind:
            self._names.apply(self._names.revision + 1, commands.decode(command))
        self.created: list[bytes] = []

    async def list(self, prefix: str, start_after: str = "") -> list[str]:
        """As ObjectStore.list."""
        return self._names.under(prefix, start_after, len(self._names))

    async def get(self, key: str) -> bytes:
        """As ObjectStore.get, of a body that is kept with its name."""
        (body,) = await self.get_many([key])
        if body is None:
            raise NotFound(f"{key} does not exist")
        return body

    async def get_many(self, keys: Sequence[str]) -> Sequence[bytes | None]:
        """As ObjectStore.get_many, of such bodies."""
        return [None if (body := self._names.find(key)) is None else body.inline for key in keys]

    async def create(self, key: str, body: bytes) -> None:
        """As ObjectStore.create."""
        if self._names.find(key) is not None:
            raise AlreadyExists(f"{key} exists")
        self._names.apply(self._names.revision + 1, commands.Create(key, body))
        self.created.append(commands.encode(commands.Create(key, body)))


async def first_commands(generation: NextGeneration) -> list[bytes]:
    """Of stores that begin again alone: metasrv has to follow, unless its metadata are here and go back with them."""
    objects = LastStore(generation)
    if not await has_metadata(objects):
        await generations.note_set_back(objects)
    return objects.created
