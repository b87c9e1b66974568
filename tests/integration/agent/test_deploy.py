"""What deploy/ ships: valid files that agree with one another and with the programs."""

import configparser
import re
import shutil
import subprocess
import tomllib
from pathlib import Path

import pytest

import datanode_agent.config
import metasrv.config
import sitestore.config
from groundwork.core.errors import BadInput
from groundwork.runtime.config import load_config
from groundwork.runtime.systemd import ALIVE_S, STARTING_S
from metactl.backup_units import units
from metasrv_frontend.config import FrontendConfig, check_config
from tests.guide.text import GUIDE, IN_A_BUCKET, PLACES, read_page

ROOT = Path(__file__).parents[3]
DEPLOY = ROOT / "deploy"
EXAMPLES = sorted(DEPLOY.glob("example/*/*.toml"))
UNITS = {path.name: path.read_text() for path in sorted(DEPLOY.glob("systemd/*.service"))} | units(
    place="/mnt/my backups"
)
SERVICES = [name for name in UNITS if name.endswith(".service")]


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda p: f"{p.parent.name}/{p.name}")
def test_example_is_accepted(path: Path) -> None:
    """Every example file passes its program's own check."""
    if path.name == "metasrv.toml":
        metasrv.config.load(path)
    elif path.name == "datanode.toml":
        datanode_agent.config.load(path)
    elif path.name == "sitestore.toml":
        sitestore.config.load(path)
    else:
        check_config(load_config(path, FrontendConfig))


@pytest.mark.parametrize("name", ["metasrv.toml", "sitestore.toml", "datanode.toml"])
def test_an_empty_data_dir_is_refused(tmp_path: Path, name: str) -> None:
    """A template leaves one for a variable that is not set. It meant whichever folder the program was started in."""
    text = (DEPLOY / "example" / "site-1" / name).read_text()
    (tmp_path / name).write_text(re.sub(r'(?m)^data_dir = "[^"]*"', 'data_dir = ""', text))
    program = {"metasrv.toml": metasrv, "sitestore.toml": sitestore, "datanode.toml": datanode_agent}[name]
    with pytest.raises(BadInput, match="data_dir: '' is not the path of a folder"):
        program.config.load(tmp_path / name)


def test_examples_agree() -> None:
    """One cluster id, the same replicas and stores everywhere, node ids and localities of their own site."""
    files = {path: tomllib.loads(path.read_text()) for path in EXAMPLES}
    assert [p.parent.name for p in files] == ["site-1"] * 4 + ["site-2"] * 4 + ["site-3"] * 2
    assert len({f["cluster_id"] for f in files.values()}) == 1
    peers = next(f["peers"] for path, f in files.items() if path.name == "metasrv.toml")
    stores = next(f["peers"] for path, f in files.items() if path.name == "sitestore.toml")
    for path, f in files.items():
        assert f.get("peers") in (stores if path.name == "sitestore.toml" else peers, None)
        assert f.get("metasrv", list(peers.values())) == list(peers.values())
        if "object_store" in f:
            own, *_ = homes = f["object_store"]["sites"]
            assert own.startswith(path.parent.name.replace("ite-", "")) and set(homes) == set(stores.values())
        assert f.get("locality", path.parent.name).split("/")[0] == path.parent.name
        assert f["node_id"].endswith(path.parent.name.removeprefix("site"))
        assert f["tls"]["certificate"] == f"/etc/metasrv/tls/{f['node_id']}.pem"
    signed = dict(re.findall(r"^metactl pki host s(\d)\.example\.net (.+)$", (DEPLOY / "README.md").read_text(), re.M))
    for path, f in files.items():
        assert f["node_id"] in signed[path.parent.name.removeprefix("site-")].split()


@pytest.mark.parametrize("name", SERVICES)
def test_unit_runs_a_program_that_exists(name: str) -> None:
    """The commands of a unit are console scripts of this project, with files that the guide installs."""
    scripts = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
    installed = {example.name for example in EXAMPLES}
    text = UNITS[name]
    programs = re.findall(r"^Exec\w+=-?/opt/metasrv/bin/(\S+)", text, re.M)
    assert programs and set(programs) <= scripts.keys()
    assert set(re.findall(r"--config (\S+)", text)) <= {f"/etc/metasrv/{name}" for name in installed}


@pytest.mark.parametrize("name", SERVICES)
def test_what_hangs_is_started_again(name: str) -> None:
    """A hung program stays hung until a person comes, unless its unit watches it and it may be silent for a while."""
    service = _service(name)
    if service.get("Type") == "oneshot" or "RuntimeMaxSec" in service:
        return  # a timer starts it again, or it is ended after a while
    assert (service["Type"], service["Restart"]) == ("notify", "always")
    assert int(service["WatchdogSec"]) >= 10 * ALIVE_S
    assert int(service["TimeoutStartSec"]) >= STARTING_S


@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="there is no systemd-analyze")
@pytest.mark.parametrize("name", SERVICES)
def test_a_service_may_do_little(tmp_path: Path, name: str) -> None:
    """What systemd calls the exposure of each unit is at most 1.3, of 10."""
    (tmp_path / name).write_text(UNITS[name])
    command = ["systemd-analyze", "security", "--offline=true", "--threshold=13", "--no-pager", tmp_path / name]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{done.stdout}{done.stderr}"


def _service(name: str) -> configparser.SectionProxy:
    unit = configparser.ConfigParser(strict=False, interpolation=None)
    unit.optionxform = str  # type: ignore[assignment, method-assign]
    unit.read_string(UNITS[name])
    return unit["Service"]


def test_the_datanode_unit_keeps_its_promises() -> None:
    """A death is witnessed, a node id that was taken over is not fought for, and stopping has the time it needs."""
    service = _service("datanode-agent.service")
    assert service["ExecStopPost"].removeprefix("-").split()[1:2] == ["release"]
    assert "KillMode" not in service  # others kill the witness as soon as the datanode is dead
    assert service["RestartPreventExitStatus"] == "3"
    example = datanode_agent.config.load(DEPLOY / "example" / "site-1" / "datanode.toml")
    assert int(service["TimeoutStopSec"]) * 1000 > 2 * example.stop_deadline_ms


def test_the_guide_can_be_typed() -> None:
    """Each block of commands says on which machine, and is bash; `make guide` types them all on real hosts."""
    blocks = [*read_page(GUIDE), *read_page(IN_A_BUCKET)]
    assert {block.place for block in blocks} == PLACES.keys()
    for block in blocks:
        subprocess.run(["bash", "-n"], input=block.commands, text=True, check=True)
