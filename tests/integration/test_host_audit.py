"""Commands that ask no cluster leave their acts in the system log."""

import asyncio
import json
from pathlib import Path
from typing import Any

import click
import pytest
from click.testing import CliRunner

from datanode_agent.logs import LOG_NOTE
from datanode_agent.main import cli as datanode_agent
from groundwork.objects import generations
from groundwork.objects.directory import DirectoryStore
from groundwork.runtime.accounts import who
from groundwork.runtime.host_audit import audited
from metactl.main import cli
from tests.integration.agent.harness import CLUSTER_ID, write_config
from tests.sim.workers import InlineWorkers


def test_each_certificate_is_recorded(tmp_path: Path, host_acts: list[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    """With who made it and how that ended, but without the token itself. What was not confirmed is no act."""
    monkeypatch.setenv("SUDO_USER", "on-call")

    def pki(typed: str) -> str:
        return CliRunner().invoke(cli, ["pki", *typed.split(), f"--folder={tmp_path}"], prog_name="metactl").stdout

    for typed in ("authority", "host s1 dn-1 dn-2", "person guest reader", "renew", "renew --yes"):
        pki(typed)
    token = pki("token job operator").strip()
    assert [(act["what"], act["outcome"]) for act in host_acts] == [
        (f"metactl pki {name}", outcome)
        for name in ("authority", "host", "person", "renew", "token")
        for outcome in ("begun", "done")
    ]
    assert {act["who"] for act in host_acts} == {f"{who()} (on-call)"}
    assert host_acts[2]["arguments"]["node_ids"] == "dn-1 dn-2"
    assert host_acts[-1]["plan"] == "sign an access token for job, with the role operator"
    assert token[:100] not in json.dumps(host_acts)
    pki("authority")
    assert host_acts[-1]["outcome"].startswith("failed: ")


def test_a_line_is_short_and_has_no_password(host_acts: list[Any]) -> None:
    """Neither in an argument, nor in an error that repeats it."""
    url = "https://name:sec/ret@store:9000/"
    with click.Context(click.Command("prune")) as command:
        command.params["endpoint"] = url
        with pytest.raises(OSError, match="is away"), audited("long " * 100_000):
            raise OSError(f"{url} is away")
    assert host_acts[-1]["arguments"] == {"endpoint": "https://store:9000/"}
    assert host_acts[-1]["outcome"] == "failed: https://store:9000/ is away"
    assert len(json.dumps(host_acts[-1])) < 2_000


def test_the_note_of_the_log_store_is_not_replaced_unasked(tmp_path: Path, host_acts: list[Any]) -> None:
    """With a wrong file it would keep all other datanodes from starting, and let in one that finds no lanes."""
    typed = ["note-log-store", f"--config={write_config(tmp_path, ['127.0.0.1:1'])}"]
    asyncio.run(generations.begin(DirectoryStore(tmp_path / "objects", InlineWorkers()), CLUSTER_ID, 1))
    note, before = tmp_path / "objects" / LOG_NOTE, 'log_store = "kafka", topic_prefix = "metasrv-"'
    note.write_text(before)
    refused = CliRunner().invoke(datanode_agent, typed)
    assert (refused.exit_code, note.read_text(), host_acts) == (2, before, [])
    assert CliRunner().invoke(datanode_agent, [*typed, "--yes"]).exit_code == 0
    assert [act["outcome"] for act in host_acts] == ["begun", "done"]
    assert note.read_text() in host_acts[0]["plan"]
    assert f"--yes: there is nobody to ask. This would {host_acts[0]['plan']}" in refused.stderr
