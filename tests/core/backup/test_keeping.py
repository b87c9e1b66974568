"""Which backups stay."""

from msgspec.structs import replace

from metasrv_backup.core.documents import Clocks, Record
from metasrv_backup.core.keeping import Rule, staying, to_prove

DAY_MS = 24 * 3600 * 1000
NOW_MS = 100 * DAY_MS


def _taken(number: int, day: float) -> Record:
    return Record(number, "c", "x", int(day * DAY_MS), 0, 0, 0, 0, 0, 0, 0, 0)


def test_the_last_of_each_period_stays() -> None:
    """Two a day for 100 days from 1970-01-01: the last 3, and the last one of 2 days, 2 weeks and 3 months."""
    records = [_taken(n, n / 2) for n in range(200)]
    assert staying(records, Rule(3), NOW_MS) == {197, 198, 199}
    assert staying(records, Rule(1, days=2), NOW_MS) == {199, 197}
    assert staying(records, Rule(1, weeks=2), NOW_MS) == {199, 2 * (4 + 7 * 13) - 1}  # 1970 began on a Thursday
    assert staying(records, Rule(1, months=3), NOW_MS) == {199, 2 * 90 - 1, 2 * 59 - 1}


def test_the_newest_always_stays() -> None:
    """The next backup builds on it."""
    assert staying([_taken(1, 0), _taken(2, 1)], Rule(0), NOW_MS) == {2}


def test_of_one_after_the_other_the_recent_stay() -> None:
    """One a minute for two days: 60 of the last hour, and the last one of each hour of the day before it."""
    records = [_taken(n, n / 1440) for n in range(2 * 1440)]
    hours = {60 * hour + 59 for hour in range(24, 48)}
    assert staying(records, Rule(1, recent=True), NOW_MS) == {*range(2 * 1440 - 60, 2 * 1440), *hours}


def test_the_backup_that_a_proof_would_open_counts_as_recent() -> None:
    """It is not the last one of its hour."""
    records = [replace(_taken(n, n / 1440), summed=n == 30) for n in range(600)]
    assert staying(records, Rule(1, recent=True), NOW_MS) & {29, 30, 31} == {30}


def test_a_clock_that_is_ahead_makes_no_other_backup_go() -> None:
    """Neither once it is right again, nor while the datanodes know better."""
    records, wrong = [_taken(n, n / 128) for n in range(3 * 128)], _taken(3 * 128, 1_000)
    ahead_ms = records[-1].began_ms - wrong.began_ms
    contradicted = replace(wrong, clocks=Clocks(ahead_ms, ahead_ms))
    for rule in (Rule(1, recent=True), Rule(1, days=2)):
        needed = staying(records, rule, 3 * DAY_MS) - {records[-1].number}
        assert staying([*records, wrong], rule, 3 * DAY_MS) > needed
        assert staying([*records, contradicted], rule, 1_000 * DAY_MS) > needed


def test_what_has_checksums_is_proven() -> None:
    """Those that follow it every few seconds have none for what changed; one that is a day older proves too little."""
    records = [replace(_taken(1, 0.0), summed=True), _taken(2, 0.1), _taken(3, 0.9)]
    assert to_prove(records).number == 1
    assert to_prove([*records, _taken(4, 1.1)]).number == 4


def test_the_last_backup_before_a_loss_was_accepted_stays_for_a_week() -> None:
    """It may have rows from the copied log that no other one has. Another incomplete one does not take its place."""
    records = [replace(_taken(n, n / 1440), incomplete=int(n in (1, 2, 5))) for n in range(6)]
    for day in range(2, 9):
        records.append(replace(_taken(10 + day, day), incomplete=1))
        numbers = staying(records, Rule(1, recent=True), NOW_MS)
        records = [record for record in records if record.number in numbers]
        assert numbers & {1, 2} == ({2} if day < 8 else set())
