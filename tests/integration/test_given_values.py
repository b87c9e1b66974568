"""An option of metactl that takes one value is given once, and no value is empty."""

import shlex
from pathlib import Path

import pytest
from click.testing import CliRunner

from metactl.main import cli
from tests.integration.cluster.metactl_runner import metactl


@pytest.mark.parametrize(
    ("typed", "refused"),
    [
        ("restore . --database a --database=b --yes", True),
        ("-o json backup prune . --last 30 --last 1 --yes", True),
        ("restore . --table a --table b --yes --yes", False),
    ],
)
def test_no_value_of_an_option_is_left_out(typed: str, refused: bool, tmp_path: Path) -> None:
    """Who names two databases does not get the last one alone, and the word that it is done."""
    ended = CliRunner().invoke(cli, [str(tmp_path) if word == "." else word for word in typed.split()])
    assert ("is given more than once" in ended.output) is refused


@pytest.mark.parametrize(
    ("typed", "name"),
    [
        ("user ann --password ''", "--password"),
        ("backup list ''", "PLACE"),
        ("restore . --database= --dry-run", "--database"),
        ("restore . --table a --table '' --dry-run", "--table"),
        ("migrate 1.0 '' --dry-run", "REGION"),
    ],
)
def test_an_empty_value_is_refused(typed: str, name: str, tmp_path: Path) -> None:
    """A script gives one for a variable that is not set."""
    ended = CliRunner().invoke(cli, [str(tmp_path) if word == "." else word for word in shlex.split(typed)])
    assert (ended.exit_code, f"error: {name}: it is empty" in ended.output) == (2, True), ended.output


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("standalone --log-brokers k1:9092", "--log-brokers: it counts only with --log=kafka"),
        ("dev up --log=objects --log-brokers=k1:9092", "--log-brokers: it counts only with --log=kafka"),
        ("demo --meta-endpoints e1:2379", "--meta-endpoints: it counts only with --meta=etcd"),
        ("standalone --log-brokers k1 --log kafka", "--log-brokers: 'k1' is not of the form"),
    ],
)
def test_the_address_of_a_server_is_not_passed_over(typed: str, said: str) -> None:
    """Whoever had named brokers believed the log to be in Kafka, and it was beside the objects."""
    ended = CliRunner().invoke(cli, typed.split())
    assert (ended.exit_code, said in ended.output) == (2, True), ended.output


def test_a_command_takes_the_short_option_for_help(tmp_path: Path) -> None:
    """Looking for repeated options took `-h` from all commands. Click remembers that, so this needs a new process."""
    ended = metactl(tmp_path, "backup", "create", "-h")
    assert (ended.returncode, "-h, --help" in ended.stdout) == (0, True), ended.stderr


@pytest.mark.parametrize(
    ("typed", "said"),
    [
        ("pki authority --folder=~/tls", "--folder: the shell has left ~"),
        ("backup schedule nightly ~/kept --print", "PLACE: the shell has left ~"),
        ("backup create s3:bucket", "neither a directory nor"),
        ("backup create s3//bucket", "neither a directory nor"),
        ("backup follow ann@nas:kept", "neither a directory nor"),
        ("backup schedule nightly S3://bucket --print", "neither a directory nor"),
        ("backup create bucket/kept --endpoint https://far.example.net", "write s3://bucket/kept"),
    ],
)
def test_no_folder_is_made_of_what_means_another_place(
    typed: str, said: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Data, keys and backups went into a folder of that name, below the current one."""
    monkeypatch.chdir(tmp_path)
    ended = CliRunner().invoke(cli, typed.split())
    assert (ended.exit_code, said in ended.output, [*tmp_path.iterdir()]) == (2, True, []), ended.output


@pytest.mark.parametrize("place", ["~/kept", "nas:kept", "./nas:new", "at-02:30"])
def test_a_folder_with_an_odd_name_may_be_meant(place: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """One that is in use already goes on, and so does a script that names its folders by the time."""
    monkeypatch.chdir(tmp_path)
    for there in ("~", "nas:kept"):
        (tmp_path / there).mkdir()
    assert CliRunner().invoke(cli, ["backup", "schedule", "nightly", place, "--print"]).exit_code == 0


def test_a_timeout_without_waiting_is_refused() -> None:
    """A script that stopped the host after `drain --timeout 5m` did so at once."""
    ended = CliRunner().invoke(cli, ["drain", "dn-1", "--yes", "--timeout", "5m"])
    assert (ended.exit_code, "--timeout: it counts only with --wait" in ended.output) == (2, True), ended.output


@pytest.mark.parametrize(
    ("bucket", "key", "named"), [("kept", "key\n", "AWS_ACCESS_KEY_ID"), ("ke pt", "key", "PLACE")]
)
def test_a_backup_names_what_is_wrong_with_its_bucket(bucket: str, key: str, named: str) -> None:
    """That is the variable or PLACE, and never a setting of a file that the command has not read."""
    keys = {"AWS_ACCESS_KEY_ID": key, "AWS_SECRET_ACCESS_KEY": "secret"}
    ended = CliRunner().invoke(cli, ["backup", "list", f"s3://{bucket}"], env=keys)
    assert (ended.exit_code, f"{named}: it has" in ended.output) == (2, True), ended.output
