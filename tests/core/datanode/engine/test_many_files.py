"""The choice of a merge looks at few of the files of a large region."""

import random

from datanode_agent.core.compaction import choose, condensed
from datanode_agent.core.reclaiming import next_step
from groundwork.core.manifest import Sst

FULL, FAR = 1 << 20, 100


def test_thousands_of_full_files_count_as_one() -> None:
    """Else the datanode stood still after each flush."""
    files = [Sst(str(n), 1, FULL, 10 * n, 10 * n + 5, (1, n), (1, n)) for n in range(8_000)]
    assert len(condensed(files, FULL, FAR)) == 1


def test_the_choice_is_that_among_all_files() -> None:
    """Also with overlaps, deletions, long gaps, and files that were written late."""
    chance = random.Random(1)
    for _ in range(500):
        files, start = list[Sst](), 0
        for place in chance.sample(range(100), chance.randrange(25)):
            start += chance.choice((1, 10, 10, 10, 10, 2 * FAR))
            size, deletions = chance.choice((1_000, FULL // 2 - 1, FULL // 2, FULL)), int(chance.random() < 0.05)
            files.append(Sst(str(place), 2, size, start, start + 5, (1, place), (1, place), deletions=deletions))
        few = condensed(files, FULL, FAR)
        for files_max in (0, 1, 2):
            assert choose(few, files_max, FULL, FAR) == choose(files, files_max, FULL, FAR)
            assert next_step(few, FULL, not files_max, 2) == next_step(files, FULL, not files_max, 2)
