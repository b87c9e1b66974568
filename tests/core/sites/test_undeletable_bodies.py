"""One file of a site cannot be deleted. A folder stands in for it, which not even root can unlink."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from groundwork.runtime.disk import Disk
from sitestore.bodies import Bodies
from sitestore.core.body import SEGMENT_BYTES, Body


def test_the_space_behind_it_is_given_back(tmp_path: Path) -> None:
    """Each round, and each start, ended at the same segment."""
    bodies = Bodies(tmp_path, Disk(), ThreadPoolExecutor(1))
    for number in range(8):
        (tmp_path / f"{number:08x}").write_bytes(b"x")
    first = bodies._segments()[0]
    bodies._segment(first).unlink()
    bodies._segment(first).mkdir()
    second = next(number for number in reversed(bodies._segments()) if number != first)
    bodies.give_back([Body(5_000, b"", at=number * SEGMENT_BYTES) for number in (first, second)])
    bodies.sync().result()
    assert bodies._segment(second).read_bytes() == bytes(1)
    bodies.give_back_segments(lambda _: False)
    bodies.close()
    assert bodies._segments() == [first]


def test_the_store_starts(tmp_path: Path) -> None:
    """It ended at the half of a body that a crash had left."""
    (tmp_path / "large" / "half.part").mkdir(parents=True)
    Bodies(tmp_path, Disk(), ThreadPoolExecutor(1)).close()
