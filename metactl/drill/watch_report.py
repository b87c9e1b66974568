"""What `metactl drill watch` found: on the terminal, as JSON, and as one HTML file that needs nothing else."""

import html
from collections.abc import Sequence
from pathlib import Path

import msgspec
from rich.console import Console

from metactl.drill.picture import BIN_MS, FAULT, area, rates
from metactl.drill.silence import Silence
from metactl.drill.timeline import Ack
from metactl.render import grid

SHOWN_MAX = 20
WIDTH, HEIGHT = 1000.0, 220.0


class Report(msgspec.Struct, frozen=True):
    """The JSON document. Rows are counted once, however often they were overwritten.

    lost, wrong: see verify.py; `findings` has a sentence for each. longest_gap_ms: between two acknowledgements of one
    connection. rows_a_second: acknowledged, for each quarter of a second since `began`.
    """

    target: str
    table: str
    began: str
    seconds: float
    connections: int
    acked: int
    read: int
    lost: int
    wrong: int
    repeated: int
    longest_gap_ms: float
    silences: Sequence[Silence]
    rows_a_second: Sequence[float]
    findings: Sequence[str]
    refused: str = ""
    silent_at_end: int = 0  # connections: their outage was not over, and is longer than the gap says

    @property
    def clean(self) -> bool:
        """Whether everything acknowledged is there, as it was last written."""
        return self.lost == 0 and self.wrong == 0

    @property
    def is_open(self) -> bool:
        """Whether writes had not come back when it ended."""
        return bool(self.refused or self.silent_at_end)

    def figures(self) -> list[tuple[str, str]]:
        """What people want to know first."""
        gap = f"{self.longest_gap_ms / 1000:,.1f} s"
        return [
            ("rows acknowledged", f"{self.acked:,}"),
            ("rows missing", f"{self.lost:,}"),
            ("rows that went back, or were never written", f"{self.wrong:,}"),
            ("longest gap between acknowledgements", f"at least {gap}: not over" if self.is_open else gap),
            ("batches sent again", f"{self.repeated:,}"),
        ]


def rows_a_second(acks: Sequence[Ack], began_ms: float, ended_ms: float) -> list[float]:
    """The rate in each bin of the picture."""
    seconds, series = rates(acks, lambda _: "all", began_ms, ended_ms, began_ms)
    return series.get("all", [0.0] * len(seconds))


def show(console: Console, report: Report) -> None:
    """For people: the silences, the first findings, the figures."""
    console.print()
    for silence in report.silences:
        console.print(_sentence(silence), markup=False)
    for finding in report.findings[:SHOWN_MAX]:
        console.print(finding, style="bold red", markup=False, soft_wrap=True)
    if len(report.findings) > SHOWN_MAX:
        console.print(f"and {len(report.findings) - SHOWN_MAX:,} more, which the report has")
    console.print(grid(report.target, ("what", "figure"), report.figures(), right=("figure",)))


def _sentence(silence: Silence) -> str:
    return (f"silent from {silence.began_ms / 1000:,.1f} s to {silence.ended_ms / 1000:,.1f} s: {silence.connections} "
            f"connections, the longest for {silence.longest_ms / 1000:,.1f} s")  # fmt: skip


def write(folder: Path, report: Report) -> Path:
    """Write the JSON and the HTML beside it; the path of the latter."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / f"{report.table}.json").write_bytes(msgspec.json.format(msgspec.json.encode(report)))
    page = folder / f"{report.table}.html"
    page.write_text(to_html(report))
    return page


def to_html(report: Report) -> str:
    """One page with the figures, the rate over time, and each finding."""
    verdict = "Everything acknowledged is there" if report.clean else "Acknowledged rows are missing or went back"
    figures = "".join(f"<tr><td>{name}<td>{figure}" for name, figure in report.figures())
    listed = "".join(f"<li>{html.escape(text)}" for text in (*map(_sentence, report.silences), *report.findings))
    early = f"<p>It ended early, and has measured nothing from then on: {html.escape(report.refused)}</p>"
    return f"""<!doctype html>
<html lang="en"><meta charset="utf-8"><title>Drill of {html.escape(report.target)}</title>
<style>body {{ font: 16px sans-serif; max-width: 64rem; margin: 2rem auto }} td {{ padding: .2rem 2rem .2rem 0 }}
td + td {{ text-align: right }} svg {{ width: 100% }} path {{ fill: #3b6fb6 }}
rect {{ fill: {FAULT}; opacity: .15 }}</style>
<h1>{verdict}</h1>{early if report.refused else ""}
<p>{html.escape(report.target)}, from {report.began} for {report.seconds:,} s, by {report.connections} connections</p>
<table>{figures}</table>
<h2>Rows acknowledged per second</h2>
{_picture(report)}
<ul>{listed}</ul>
</html>
"""


def _picture(report: Report) -> str:
    """The rates as an area, and the silences behind it. At most `WIDTH` steps, so that a day is not too much."""
    each = -(-len(report.rows_a_second) // int(WIDTH))
    bins = [max(report.rows_a_second[at : at + each]) for at in range(0, len(report.rows_a_second), each)]
    most = max(bins, default=0.0) or 1.0
    scale = WIDTH / len(bins) / (each * BIN_MS)
    marks = "".join(f'<rect x="{s.began_ms * scale:.1f}" width="{(s.ended_ms - s.began_ms) * scale:.1f}" '
                    f'height="{HEIGHT}"/>' for s in report.silences)  # fmt: skip
    return (f'<svg viewBox="0 0 {WIDTH:.0f} {HEIGHT + 20:.0f}">{marks}{area(bins, WIDTH, HEIGHT)}'
            f'<text y="{HEIGHT + 16}">0 s</text><text x="{WIDTH}" y="{HEIGHT + 16}" text-anchor="end">'
            f"{report.seconds:,} s; at most {most:,.0f} rows/s</text></svg>")  # fmt: skip
