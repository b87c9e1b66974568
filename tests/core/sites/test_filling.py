"""A site looks for each large body that gets a name. Until it has found it, it counts as lacking it."""

import asyncio
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TypeVar

import pytest

from groundwork.runtime.disk import Disk
from sitestore.agreement import Agreement
from sitestore.bodies import Bodies
from sitestore.copies import RETRY_S, Copies
from sitestore.core.body import checksum, file_name
from sitestore.core.commands import Name, encode
from sitestore.machine import Machine
from tests.sim.clock import run_sim
from tests.sim.solo import SoloConsensus

T = TypeVar("T")
LOOK_S = 0.01


class SlowWorkers:
    """Each look at the disk takes its time."""

    async def run(self, work: Callable[[], T]) -> T:
        """As the port has it."""
        await asyncio.sleep(LOOK_S)
        return work()


def test_a_name_that_comes_during_a_look_is_looked_for_at_once(tmp_path: Path) -> None:
    """Otherwise a site that takes many files always lacks some, and the witness of a pair gives up nothing."""

    async def story() -> None:
        machine = Machine(bodies := Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
        await (consensus := SoloConsensus(machine, "store-1")).start()
        copies = Copies(machine, bodies, SlowWorkers(), {}, Agreement(consensus, machine, {}, ""), consensus, "")
        filling = asyncio.create_task(copies.fill())
        for number in range(3):
            file = file_name(2, f"{number:016x}")
            (tmp_path / "large" / file).write_bytes(b"x")
            await consensus.propose(encode(Name(f"k/{number}", file, 1, checksum(b"x"))))
            assert machine.unseen
            await asyncio.sleep(LOOK_S / 2)
        await asyncio.sleep(RETRY_S / 10)
        assert not machine.unseen
        filling.cancel()
        bodies.close()

    run_sim(story())


@pytest.mark.parametrize(("witness", "copied"), [(None, False), (None, True), ("store-3", False)])
@pytest.mark.parametrize("vanishes", [False, True])
def test_a_file_is_new_only_while_this_site_cannot_have_lost_it(
    tmp_path: Path, witness: str | None, copied: bool, vanishes: bool
) -> None:
    """P1: operators are told that a site may be lost while the stores lack only new files."""

    async def story() -> None:
        machine = Machine(bodies := Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)))
        consensus, file = SoloConsensus(machine, "store-1"), file_name(2, 16 * "0")
        agreement = Agreement(consensus, machine, {}, "")
        copies = Copies(machine, bodies, SlowWorkers(), {}, agreement, consensus, "", witness)
        machine.apply(3, encode(Name("k", file, 1, checksum(b"x"))))
        seen = [machine.lacks_only_new]

        async def pieces() -> AsyncIterator[bytes]:
            seen.append(machine.lacks_only_new)
            yield b"x"

        body = await copies.keep(file, pieces(), gently=copied)
        assert [*seen, machine.lacks_only_new] == [False, not (witness or copied), True]
        if vanishes:
            (tmp_path / "large" / file).unlink()
            finding = asyncio.create_task(copies._find("k", body))
            await asyncio.sleep(1.5 * LOOK_S)
            assert not machine.lacks_only_new
            await finding
        else:
            await copies._find_all([("k", body)])
            copies._heal("k", body)
            assert not machine.lacks_only_new
        bodies.close()

    run_sim(story())
