"""Random questions against DuckDB over all rows, while the table is written, changed, merged and moved."""

import asyncio
import itertools
import random
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from datanode_agent.engine import answers, computing, new_files, reading, snapshots, sst
from datanode_agent.engine.config import EngineConfig
from groundwork.runtime.clock import SystemClock
from tests.effort import SEEDS
from tests.integration.agent.replica import until
from tests.integration.frontend.harness import Cluster, cluster
from tests.questions import BEGIN_S, HOSTS, SECONDS, SITES, TYPES, Questions, literal, oracle, plain, value

ENGINE = EngineConfig(tick_ms=50, files_max=2, delete_grace_ms=500, manifests_kept=2)
ZONES = ["UTC", "UTC", "Europe/Oslo", "Asia/Kathmandu"]
PARTITIONS = [
    "PARTITION BY HASH (host) PARTITIONS 3",
    "PARTITION ON COLUMNS (host) (host < 'h2', host >= 'h2' AND host < 'h3', host >= 'h3')",
    "PARTITION BY HASH (host, site) PARTITIONS 2",
]
ROUNDS, QUESTIONS = 4, 6
HISTORIES = 2  # in one test, so that it ends in time on a busy machine
Key = tuple[Any, ...]


class History:
    """One table, and the rows that it must have."""

    def __init__(self, c: Cluster, seed: int) -> None:
        self.c, self.chance, self.name = c, random.Random(seed), f"t{seed}"
        self.merges = self.chance.random() < 0.5  # field by field
        self.tags, self.fields = ["host", "site"], {"n": "INT", "v": "DOUBLE", "word": "STRING", "ok": "BOOLEAN"}
        self.rows: dict[Key, dict[str, Any]] = {}  # by time in seconds and tags
        self.said: list[str] = []
        self.numbers = itertools.count()

    async def sql(self, text: str) -> list[list[Any]]:
        """A statement that must succeed."""
        self.said.append(text)
        answer = await self.c.world.sql(text)
        assert answer.status_code == 200, f"{answer.text}\n{self}"
        output: dict[str, Any] = answer.json()["output"][-1]
        return output.get("records", {}).get("rows", [])

    def __str__(self) -> str:
        return ";\n".join(self.said)

    async def live(self) -> None:
        """Make the table, and change it in all ways, with questions behind each change and beside the next."""
        self.unit = self.chance.choice("0369")
        mode = "last_non_null" if self.merges else "last_row"
        fields = ", ".join(f"{name} {kind}" for name, kind in self.fields.items())
        await self.sql(
            f"CREATE TABLE {self.name} (host STRING, site STRING, ts TIMESTAMP({self.unit}) TIME INDEX, {fields}, "
            f"PRIMARY KEY (host, site)) {self.chance.choice(PARTITIONS)} WITH (merge_mode = '{mode}')"
        )
        changes: list[Callable[[], Any]] = [
            self.insert, self.insert, self.insert, self.delete, self.flush, self.compact, self.add, self.drop,
            self.rename, self.widen, self.add_tag,
        ]  # fmt: skip
        await self.insert()
        for _ in range(ROUNDS):
            for change in self.chance.choices(changes, k=self.chance.randint(1, 3)):
                await change()
            await self.compare()

    async def insert(self, most: int = 12) -> None:
        """Rows with some of the fields."""
        named = self.chance.sample([*self.fields], self.chance.randint(1, len(self.fields)))
        told = []
        for _ in range(self.chance.randint(1, most)):
            key = (
                self.chance.choice(SECONDS),
                self.chance.choice(HOSTS),
                *(self.chance.choice(SITES) for _ in self.tags[1:]),
            )
            new = {name: value(self.chance, self.fields[name]) for name in named}
            old = self.rows.get(key, {}) if self.merges else {}
            self.rows[key] = old | {name: one for name, one in new.items() if one is not None}
            told.append((key, new))
        await self.write(named, told)

    async def write(self, named: list[str], rows: list[tuple[Key, dict[str, Any]]]) -> None:
        """These fields of these rows, in one statement."""
        told = []
        for (second, *tags), row in rows:
            at = (BEGIN_S + second) * 10 ** int(self.unit)
            told.append(f"({', '.join(map(literal, (at, *tags, *map(row.get, named))))})")
        await self.sql(f"INSERT INTO {self.name} ({', '.join(['ts', *self.tags, *named])}) VALUES {', '.join(told)}")

    async def write_again(self) -> None:
        """Some rows as they are: each is then there twice, and must count once."""
        if self.rows:
            await self.write([*self.fields], self.chance.choices([*self.rows.items()], k=6))

    async def change_one(self) -> None:
        """One row is written or deleted: in one region, so at one moment."""
        if not self.rows or self.chance.random() < 0.5:
            await self.insert(1)
            return
        second, *tags = key = self.chance.choice([*self.rows])
        same = [f"{tag} IS NOT DISTINCT FROM {literal(one)}" for tag, one in zip(self.tags, tags, strict=True)]
        at = np.datetime64(BEGIN_S + second, "s")
        await self.sql(f"DELETE FROM {self.name} WHERE ts = '{at}' AND ({') AND ('.join(same)})")
        del self.rows[key]

    async def delete(self) -> None:
        """Those that a condition chooses, as DuckDB says."""
        condition = Questions(self.chance, self.name, self.tags, self.fields).condition(1)
        [chosen] = oracle(
            self.table(), self.name, [f"SELECT ts, {', '.join(self.tags)} FROM {self.name} WHERE {condition}"]
        )
        await self.sql(f"DELETE FROM {self.name} WHERE {condition}")
        for at, *tags in chosen:
            del self.rows[at // 10**9 - BEGIN_S, *tags]

    async def flush(self) -> None:
        """What is in memory becomes files."""
        await self.sql(f"ADMIN flush_table('{self.name}')")

    async def compact(self) -> None:
        """Files become one."""
        await self.sql(f"ADMIN compact_table('{self.name}')")

    async def add(self) -> None:
        """A field, often by the name of one that was dropped."""
        name, kind = f"x{self.chance.randrange(3)}", self.chance.choice([*TYPES])
        if name not in self.fields:
            await self.sql(f"ALTER TABLE {self.name} ADD COLUMN {name} {kind}")
            self.fields[name] = kind

    async def add_tag(self) -> None:
        """One more column tells rows apart."""
        if len(self.tags) == 2:
            await self.sql(f"ALTER TABLE {self.name} ADD COLUMN rack STRING PRIMARY KEY")
            self.tags.append("rack")
            self.rows = {(*key, None): row for key, row in self.rows.items()}

    async def drop(self) -> None:
        """A field, with its values."""
        kinds = [*self.fields.values()]
        for name in [name for name, kind in self.fields.items() if name[0] == "x" and kinds.count(kind) > 1][:1]:
            await self.sql(f"ALTER TABLE {self.name} DROP COLUMN {name}")
            del self.fields[name]
            for row in self.rows.values():
                row.pop(name, None)

    async def rename(self) -> None:
        """A field has another name, and its values."""
        old, new = self.chance.choice([*self.fields]), f"x{self.chance.randrange(3)}"
        if new not in self.fields:
            await self.sql(f"ALTER TABLE {self.name} RENAME COLUMN {old} TO {new}")
            self.fields[new] = self.fields.pop(old)
            for row in self.rows.values():
                if old in row:
                    row[new] = row.pop(old)

    async def widen(self) -> None:
        """A whole number may be larger."""
        for name in [name for name, kind in self.fields.items() if kind == "INT"][:1]:
            await self.sql(f"ALTER TABLE {self.name} MODIFY COLUMN {name} BIGINT")
            self.fields[name] = "BIGINT"

    def table(self) -> pa.Table:
        """The rows that there must be."""
        stamps = pa.array([(BEGIN_S + key[0]) * 10**6 for key in self.rows], pa.int64()).cast(pa.timestamp("us", "UTC"))
        tags = {tag: pa.array([key[n + 1] for key in self.rows], pa.string()) for n, tag in enumerate(self.tags)}
        fields = {
            name: pa.array([row.get(name) for row in self.rows.values()], TYPES[kind])
            for name, kind in self.fields.items()
        }
        return pa.table({"ts": stamps, **tags, **fields})

    async def compare(self) -> None:
        """Ask some questions at once, while regions move, files come and go, and rows are written.

        In every other round or so a row changes meanwhile: then an answer is that before the change or that behind it.
        """
        make, changes = Questions(self.chance, self.name, self.tags, self.fields), self.chance.random() < 0.5
        # A question that reads the table twice may see the change in one of its reads alone.
        fitting = (one for one in iter(make.one, None) if not changes or one.count(f" {self.name}") == 1)
        asked, zone = [*itertools.islice(fitting, QUESTIONS)], self.chance.choice(ZONES)
        strong = [self.chance.choice(["lease", "strong"]) for _ in asked]
        before, scans = oracle(self.table(), self.name, asked, zone), self.scans()
        asking = asyncio.gather(*(self.ask(one, zone, how) for one, how in zip(asked, strong, strict=True)))
        if changes:
            await until(lambda: self.scans() > scans or asking.done(), SystemClock(), "a region is read")
            await self.change_one()
        await self.disturb(self.chance.randint(1, 3))
        answers = await asking
        behind = oracle(self.table(), self.name, asked, zone) if changes else before
        for question, found, *right in zip(asked, answers, before, behind, strict=True):
            assert found in right, f"{question} in {zone}\n{self}"

    def scans(self) -> int:
        """How many the datanodes were asked for."""
        return sum(len(node.wire.scans) for node in self.c.nodes.values())

    async def ask(self, question: str, zone: str, consistency: str) -> list[tuple[Any, ...]]:
        """What metasrv answers."""
        how, headers = {"format": "arrow", "consistency": consistency}, {"x-greptime-timezone": zone}
        answer = await self.c.world.http.post("/v1/sql", data={"sql": question}, params=how, headers=headers)
        assert answer.status_code == 200, f"{answer.text}\n{question}\n{self}"
        return plain(pa.ipc.open_stream(answer.content).read_all())

    async def disturb(self, times: int) -> None:
        """What changes no answer."""
        ways = [self.move, self.move, self.flush, self.compact, self.widen, self.add, self.write_again]
        for _ in range(times):
            await self.chance.choice(ways)()

    async def move(self) -> None:
        """A region goes to the other datanode."""
        routes = self.c.world.frontend.routes
        table = routes.table(self.name)
        assert table is not None
        region = self.chance.choice(table.region_ids)
        route = routes.route(region)
        assert route is not None
        source = route.node_id
        target = "dn-2" if source == "dn-1" else "dn-1"
        self.said.append(f"ADMIN migrate_region({region}, '{source}', '{target}')")
        await self.c.world.sql(self.said[-1])  # refused where it is on its way already


@pytest.fixture
def few_bytes(monkeypatch: pytest.MonkeyPatch) -> None:
    """Few rows are several row groups, steps and pieces, as many rows are otherwise."""
    for module in (reading, snapshots, sst):
        monkeypatch.setattr(module, "GROUP_BYTES", 500)
    for module in (new_files, snapshots):
        monkeypatch.setattr(module, "STEP_BYTES", 400)
    monkeypatch.setattr(computing, "COMPUTED_BYTES", 1_000)
    monkeypatch.setattr(answers, "PIECE_BYTES", 300)


@pytest.mark.usefixtures("few_bytes")
@pytest.mark.more
@pytest.mark.parametrize("first", range(0, max(1, SEEDS // 5), HISTORIES))
@pytest.mark.slow
async def test_random_questions_while_everything_changes(tmp_path: Path, first: int) -> None:
    """Each answer is DuckDB's over all rows: merged by field or not, deleted, of changed columns, in moving regions."""
    async with cluster(tmp_path, ("dn-1", "dn-2"), ENGINE) as c:
        for seed in range(first, min(first + HISTORIES, max(1, SEEDS // 5))):
            await History(c, seed).live()
