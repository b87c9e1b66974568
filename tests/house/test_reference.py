"""The pages that quote the code say what the code says."""

import json
import re
import subprocess

import pytest

from docs.reference import HERE, PAGES, metrics, rules


@pytest.mark.parametrize("page", PAGES)
def test_page_is_what_the_code_says(page: str) -> None:
    """A setting or metric that was added, changed or removed is so on its page too."""
    assert (HERE / page).read_text() == PAGES[page](), "run `make docs` and commit what it wrote"


def test_alerts_and_panels_ask_for_metrics_that_are_there() -> None:
    """An alert on a metric that was renamed never comes, and a panel stays empty."""
    known = set(re.findall(r"^\| `(\w+)`", metrics(), re.MULTILINE))
    panels = json.loads((HERE.parent / "deploy" / "grafana.json").read_text())["panels"]
    queries = [
        *(rule["expr"] for rule in rules()),
        *(target["expr"] for panel in panels for target in panel["targets"]),
    ]
    asked = set(re.findall(r"\b(?:metasrv|datanode|frontend|sitestore)_\w+", " ".join(queries)))
    assert len(asked) > 20
    assert {re.sub("_(bucket|sum|count)$", "", name) for name in asked} <= known


def test_each_alert_leads_to_its_part_of_the_page() -> None:
    """Whoever is woken by it taps on the link."""
    leads = {rule["alert"]: rule["annotations"]["runbook_url"].partition("alerts.html")[2] for rule in rules()}
    assert leads == {name: f"#{name.lower()}" for name in leads}


def test_symptoms_are_what_the_programs_say() -> None:
    """Who pastes a message, an event or a metric into the search finds it in the first column of a table."""
    command = ["git", "grep", "-h", "", "--", "*.py", ":!tests", ":!docs"]
    code = subprocess.run(command, cwd=HERE.parent, capture_output=True, text=True, check=True).stdout
    code = re.sub(r'"\s+f?"', "", code)  # a message that goes on in the next line
    cells = re.findall(r"^\| ([^|]*) \|", (HERE / "troubleshooting.md").read_text(), re.MULTILINE)
    quotes = [quote for cell in cells for span in re.findall(r"`([^`]+)`", cell) for quote in span.split(" ... ")]
    metric = re.compile(r"\b(?:metasrv|datanode|frontend)_\w+?(?=_total\b|\b)")
    missing = [q for q in quotes if not all(part in code for part in metric.findall(q) or [q])]
    assert len(quotes) > 40
    assert not missing, "the programs do not say this any more"
