"""For `make docs`: writes the pages of settings, metrics and alerts from the code, so that none can say anything else.

A setting's meaning is the comment on its line, or right above it, in the configuration's struct.
"""

import ast
import inspect
import json
import textwrap
import typing
from pathlib import Path
from types import NoneType

import msgspec
import yaml  # type: ignore[import-untyped]
from prometheus_client import CollectorRegistry
from prometheus_client.metrics import MetricWrapperBase

import datanode_agent.metrics
import metasrv.api.metrics
import metasrv_frontend.metrics
import sitestore.metrics
from datanode_agent.config import DatanodeConfig
from datanode_agent.engine.metrics import EngineMetrics
from groundwork.objects.counted import StoreMetrics
from groundwork.raft.metrics import RaftMetrics
from groundwork.runtime.pages import ProcessMetrics
from metasrv.config import MetasrvConfig, PolicyConfig
from metasrv.core.replicated.records import Config
from metasrv_frontend.config import FrontendConfig
from sitestore.config import SitestoreConfig

HERE = Path(__file__).parent
FILES = {
    "metasrv.toml": MetasrvConfig, "datanode.toml": DatanodeConfig, "frontend.toml": FrontendConfig,
    "sitestore.toml": SitestoreConfig,
}  # fmt: skip
DEFAULTS = {PolicyConfig: Config}  # where the defaults are that a struct leaves to another one
WORDS = {str: "string", bool: "true or false", int: "whole number", float: "number"}
NOTE = "<!-- `make docs` writes this page from the code: change it there. -->\n"

CONFIGURATION = """# Every setting

Each program reads one TOML file that it is given with `--config`. This is a whole `frontend.toml`:

```toml
cluster_id = "6f1c0d4e8a7b4c2f9d3e5a6b7c8d9e0f"
node_id = "frontend-1"
locality = "site-1/zone-a"
http_listen = "127.0.0.1:4000"
metasrv = ["127.0.0.1:4001"]
```

Settings without a default must be there; all others may be left out. A program reads its file when it starts: restart
it after a change. It refuses to start with a setting that it does not know or a value that is not allowed, and says in
one line which one and what is allowed. `deploy/example/` has the files of a cluster of three sites, and
[the guide](../deploy/README.md) goes through them.
"""

METRICS = """# Every metric

Each program answers `GET /metrics` on its `http_listen` address in the text format of Prometheus:

```sh
curl -s localhost:4102/metrics | grep datanode_lease_left_seconds
```

No metric has a label for a region, a table or a client, so their number does not grow with the data. A histogram
`NAME` is scraped as `NAME_bucket`, `NAME_sum` and `NAME_count`.

## From another machine

On loopback the pages of a program are plain HTTP. Elsewhere they are HTTPS, and only for those who have a certificate
of the cluster. So sign one for Prometheus, and let the programs listen for it, here a datanode:

```sh
metactl pki person prometheus reader   # where the authority is
# on each host; then restart the program
sed -i 's/^http_listen = "127.0.0.1:/http_listen = "0.0.0.0:/' /etc/metasrv/datanode.toml
```

Copy `deploy/prometheus.yml`, `deploy/alerts.yml` and the certificate (into `tls/` beside them) to the host of
Prometheus, and put in your host names. [Alerts](alerts.md) says which metrics should wake somebody. Grafana shows
them with `deploy/grafana.json` (Dashboards, New, Import).
"""

ALERTS = """# Every alert

`deploy/alerts.yml` has these rules for Prometheus, and `deploy/prometheus.yml` names them beside the programs to
[scrape](metrics.md#from-another-machine). An alert that is *critical* is worth waking somebody. Each message
has what stands here, and a link to here. The link opens what `make docs` made, once that is served where you read it:

```sh
python3 -m http.server --bind 127.0.0.1 --directory build/site 8000
sed -i 's,http://localhost:8000,https://YOUR.ADDRESS,' deploy/alerts.yml    # where you keep the pages elsewhere
```

"""


def configuration() -> str:
    """The page of all settings."""
    parts, users = [NOTE, CONFIGURATION], {}
    for file, kind in FILES.items():
        parts.append(f"## {file}\n\n{inspect.getdoc(kind)}\n\n{_settings(kind)}")
        for name, section in _sections(kind).items():
            users.setdefault((name, section), []).append(f"`{file}`")
    for (name, section), files in users.items():
        parts.append(
            f"## [{name}]\n\nA section of {' and '.join(files)}. {inspect.getdoc(section)}\n\n{_settings(section)}"
        )
    return "\n".join(parts)


def metrics() -> str:
    """The page of all metrics."""
    replica, datanode = metasrv.api.metrics.Metrics(), datanode_agent.metrics.Metrics()
    store = sitestore.metrics.Metrics()
    process = ProcessMetrics(CollectorRegistry())
    programs = {
        "metasrv": [replica, RaftMetrics(replica.registry), StoreMetrics(), process],
        "datanode-agent": [datanode, EngineMetrics(datanode.registry), StoreMetrics(), process],
        "metasrv-frontend": [metasrv_frontend.metrics.Metrics(), process],
        "sitestore": [store, RaftMetrics(store.registry), process],
    }
    parts = [NOTE, METRICS]
    for program, holders in programs.items():
        found = [m for holder in holders for m in vars(holder).values() if isinstance(m, MetricWrapperBase)]
        rows = [_metric(metric) for metric in sorted(found, key=lambda m: m._name)]
        parts.append(f"## {program}\n\n" + _table(["metric", "type", "labels", "meaning"], rows))
    return "\n".join(parts)


def rules() -> list[dict[str, typing.Any]]:
    """Those of deploy/alerts.yml."""
    groups = yaml.safe_load((HERE.parent / "deploy" / "alerts.yml").read_text())["groups"]
    return [rule for group in groups for rule in group["rules"]]


def alerts() -> str:
    """The page of all alerts: the runbook."""
    rows = [
        [f"[{r['alert']}](#{r['alert'].lower()})", r["labels"]["severity"], r["annotations"]["means"]] for r in rules()
    ]
    parts = [NOTE, ALERTS + _table(["alert", "severity", "it means"], rows)]
    for rule in rules():
        said, long = rule["annotations"], f" for {rule['for']}" if "for" in rule else ""
        parts.append(
            f"## {rule['alert']}\n\n{said['means']} *Look at:* {said['look']}\n\n```sh\n{said['do']}\n```\n\n"
            f"It comes when `{rule['expr']}`{long}.\n"
        )
    return "\n".join(parts)


def _sections(kind: type[msgspec.Struct]) -> dict[str, type[msgspec.Struct]]:
    """The sections of a file by their names: fields that are structs, or may be."""
    arms = {name: (hint, *typing.get_args(hint)) for name, hint in typing.get_type_hints(kind).items()}
    return {name: arm for name, some in arms.items() for arm in some if msgspec.inspect.is_struct_type(arm)}


def _settings(kind: type[msgspec.Struct]) -> str:
    meanings, hints, sections = _meanings(kind), typing.get_type_hints(kind), _sections(kind)
    defaults = {f.name: f.default for f in msgspec.structs.fields(DEFAULTS.get(kind, kind))}
    defaults |= {f.name: f.default for f in msgspec.structs.fields(kind) if f.default is not None}
    rows = [
        [f"`{name}`", _type(hint), _default(name, defaults[name]), _unit(name), meanings[name]]
        for name, hint in hints.items()
        if name not in sections
    ]
    return _table(["setting", "type", "default", "unit", "meaning"], rows)


def _meanings(kind: type) -> dict[str, str]:
    """Of each field, the comment lines right above it and the comment behind it. Raises KeyError where one has none."""
    lines = textwrap.dedent(inspect.getsource(kind)).splitlines()
    meanings = {}
    for node in ast.parse("\n".join(lines)).body[0].body:  # type: ignore[attr-defined]
        if isinstance(node, ast.AnnAssign):
            said, above = [lines[node.lineno - 1].partition("  # ")[2]], node.lineno - 2
            while lines[above].lstrip().startswith("# "):
                said.insert(0, lines[above].strip().removeprefix("# "))
                above -= 1
            meaning = " ".join(filter(None, said))
            if meaning:
                meanings[node.target.id] = meaning[0].upper() + meaning[1:].rstrip(".") + "."  # type: ignore[union-attr]
    return meanings


def _type(hint: typing.Any) -> str:
    arms = [arm for arm in typing.get_args(hint) if arm is not NoneType]
    match typing.get_origin(hint):
        case None:
            return WORDS[hint]
        case typing.Literal:
            return ", ".join(f'`"{arm}"`' for arm in arms)
        case kind:
            return {dict: "table of strings", list: "list of strings", tuple: "list of strings"}.get(kind) or WORDS[
                arms[0]
            ]


def _default(name: str, value: typing.Any) -> str:
    if value is msgspec.NODEFAULT:
        return "none: set it"
    if _unit(name) == "bytes":
        return f"`{value}` ({value >> 20} MiB)"
    return f"`{int(value) if isinstance(value, float) and value.is_integer() else json.dumps(value)}`"


def _unit(name: str) -> str:
    return "bytes" if "bytes" in name.split("_") else "ms" if "ms" in name.split("_") else ""


def _metric(metric: MetricWrapperBase) -> list[str]:
    (family,) = metric.describe()
    name = f"{family.name}_total" if family.type == "counter" else family.name
    return [f"`{name}`", family.type, ", ".join(f"`{label}`" for label in metric._labelnames), family.documentation]


def _table(head: list[str], rows: list[list[str]]) -> str:
    lines = [head, ["---"] * len(head), *rows]
    return "".join("| " + " | ".join(cell.replace("|", r"\|") for cell in line) + " |\n" for line in lines)


PAGES = {"configuration.md": configuration, "metrics.md": metrics, "alerts.md": alerts}

if __name__ == "__main__":
    for page, write in PAGES.items():
        (HERE / page).write_text(write())
