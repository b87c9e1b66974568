"""The page of `metactl drill watch`."""

from metactl.drill.watch_report import Report, to_html


def test_a_drill_that_was_cut_short_says_so() -> None:
    """It ends at a refusal, so the outage that began there is not in its figures."""
    report = Report("db", "t", "then", 1.0, 1, 9, 9, 0, 0, 0, 250.0, [], [4.0], [], "a batch was refused: <404>")
    assert "It ended early, and has measured nothing from then on: a batch was refused: &lt;404&gt;" in to_html(report)


def test_an_outage_that_was_not_over_is_not_given_as_its_length() -> None:
    """A database that never came back was away for 1.7 s."""
    report = Report("db", "t", "then", 3.0, 1, 9, 9, 0, 0, 0, 1_700.0, [], [4.0], [], silent_at_end=1)
    assert "at least 1.7 s: not over" in to_html(report)
