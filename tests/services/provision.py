"""Gets the programs that `make test-services`, `make test-clients`, `make guide` and some benchmarks use.

Needs Go, and for Kafka Java and Maven. They go into one folder of this user, outside the tree, so that every checkout
shares them: `METASRV_SERVICES` names another one. Each is a file or a folder with its version in its name, put there
whole: one that exists is complete.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from tests.services.kafka_settings import format_kafka, kafka_settings

FOLDER = Path(os.environ.get("METASRV_SERVICES") or Path.home() / ".cache" / "metasrv-services")
PACKAGES: Mapping[str, str] = {
    "versitygw": "github.com/versity/versitygw/cmd/versitygw@v1.8.0",  # an S3 server on a folder
    "toxiproxy": "github.com/Shopify/toxiproxy/v2/cmd/server@v2.5.0",  # a TCP proxy that delays
    "kafka": "org.apache.kafka:kafka_2.13@4.2.0",  # a folder: see kafka.py
    "etcd": "go.etcd.io/etcd/server/v3@v3.6.18",
    "telegraf": "github.com/influxdata/telegraf/cmd/telegraf@v1.39.3",  # an agent that sends metrics
}
S3 = ("versitygw", "toxiproxy")
SERVERS = (*S3, "kafka", "etcd")
NO_SYMBOLS = ("-gcflags=all=-dwarf=false", "-ldflags=-s -w")  # Go builds sooner without what debuggers need
TOOLS = {"kafka": ("java", "mvn")}  # what must be on PATH; for all others it is Go
# Of Telegraf's 300 plugins, those of its stock configuration and those that write here: all take half an hour.
_INPUTS = ("cpu", "disk", "diskio", "kernel", "mem", "net", "processes", "swap", "system")
_OUTPUTS = ("file", "influxdb", "influxdb_v2", "influxdb_v3")
TAGS = {
    "telegraf": ",".join(
        ("custom", "serializers.json", *(f"inputs.{i}" for i in _INPUTS), *(f"outputs.{o}" for o in _OUTPUTS))
    )
}


def program(name: str) -> Path:
    """Where the program of a service is, once it has been built."""
    return FOLDER / f"{name}-{PACKAGES[name].rpartition('@')[2]}"


def missing(names: Iterable[str] = SERVERS) -> list[str]:
    """Those of these that are not here."""
    return [name for name in names if not program(name).exists()]


def _build(name: str) -> None:
    """Get one service. Raises CalledProcessError when a tool says no; what it said is on stderr."""
    with tempfile.TemporaryDirectory(dir=FOLDER, prefix="build-") as place:
        if name == "kafka":
            _install_kafka(Path(place) / name)
        elif name == "etcd":
            _install_etcd(Path(place) / name)
        else:
            subprocess.run(
                ["go", "install", *NO_SYMBOLS, f"-tags={TAGS.get(name, '')}", PACKAGES[name]],
                check=True,
                env={**os.environ, "GOBIN": place},
            )
        (built,) = Path(place).iterdir()
        built.replace(program(name))


def _install_kafka(folder: Path) -> None:
    """The broker's archives in `libs`, and in `formatted` what its data folder begins with."""
    version = PACKAGES["kafka"].rpartition("@")[2]
    pom = Path(__file__).with_name("kafka.xml")
    copy = ("dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={folder / 'libs'}")
    subprocess.run(
        ["mvn", "-q", "-B", "-Dstyle.color=never", "-f", str(pom), f"-Dkafka.version={version}", *copy], check=True
    )
    settings = folder / "format.properties"
    settings.write_text(kafka_settings(folder / "formatted", 1, [2]))
    format_kafka(folder, settings)
    settings.unlink()


def _install_etcd(built: Path) -> None:
    """`go install` takes no module that replaces others, as this one does; one that needs it can be built."""
    package, _, version = PACKAGES["etcd"].rpartition("@")
    with tempfile.TemporaryDirectory(dir=FOLDER, prefix="module-") as module:
        for command in (("mod", "init", "services/etcd"), ("get", f"{package}@{version}"),
                        ("build", "-mod=mod", *NO_SYMBOLS, "-o", str(built), package)):  # fmt: skip
            subprocess.run(["go", *command], check=True, cwd=module)


def main(names: Sequence[str]) -> int:
    """Get what is missing of these, one at a time and in one process at a time. 1 when one of them failed."""
    FOLDER.mkdir(parents=True, exist_ok=True)
    with (FOLDER / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        wanted = missing(names)
        failed = []
        for name in wanted:
            absent = [tool for tool in TOOLS.get(name, ("go",)) if shutil.which(tool) is None]
            if absent:
                print(f"error: {name} needs `{'` and `'.join(absent)}` on PATH: install that first", file=sys.stderr)
                failed.append(name)
                continue
            print(f"getting {PACKAGES[name]}: this may take some minutes", flush=True)
            try:
                _build(name)
            except subprocess.CalledProcessError as error:
                print(f"error: {name} is not there: `{error.cmd[0]}` ended with {error.returncode}", file=sys.stderr)
                failed.append(name)
    print("\n".join(str(program(name)) for name in names if name not in failed))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:] or SERVERS))
