"""A certificate authority of a test's own."""

import subprocess
from datetime import timedelta
from pathlib import Path

from groundwork.runtime.config import Role, TlsConfig
from metactl import pki


def without_role(folder: Path, name: str, more: str = "") -> TlsConfig:
    """As this guide made them once, and other authorities do: signed by that of the folder, with a name alone.

    `more` are further names, each behind a comma, as openssl writes them.
    """
    names = f"subjectAltName=DNS:{name}{more}"
    signing = f"-CA {folder}/authority.pem -CAkey {folder}/authority.key -days 1 -addext {names}"
    files = f"-keyout {folder}/{name}.key -out {folder}/{name}.pem"
    typed = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -subj /CN={name} {signing} {files}"
    subprocess.run(typed.split(), check=True, capture_output=True)
    return TlsConfig(f"{folder}/{name}.pem", f"{folder}/{name}.key", f"{folder}/authority.pem")


def signer(folder: Path, name: str, days: int, by: Path | None = None, renews: Path | None = None) -> Path:
    """A certificate that may sign others. Without `by` it signs itself. It has the key of the one that it `renews`."""
    folder.mkdir(exist_ok=True)
    made = folder / f"{name}.pem"
    signing = f"-CA {by} -CAkey {by.with_suffix('.key')}" if by else ""
    key = f"-newkey ec -pkeyopt ec_paramgen_curve:P-256 -noenc -keyout {made.with_suffix('.key')}"
    key = f"-key {renews.with_suffix('.key')}" if renews else key
    typed = f"openssl req -x509 {key} -subj /CN={name} -days {days} {signing} -out {made}"
    subprocess.run(typed.split(), check=True, capture_output=True)
    return made


class Authority:
    """Signs certificates for this machine, good for a day."""

    def __init__(self, folder: Path) -> None:
        self._signing = pki.Authority.begin(folder)
        self._issued: dict[str, TlsConfig] = {}

    def issue(self, name: str, role: Role = "node", days: int = 1) -> TlsConfig:
        """The certificate and key of that name, made when it is first asked for."""
        if name not in self._issued:
            (self._issued[name],) = self._signing.issue({name: role}, ["127.0.0.1"], days=days)
        return self._issued[name]

    def token(self, name: str, role: Role, for_s: float = 3_600) -> str:
        """An access token."""
        return self._signing.token(name, role, timedelta(seconds=for_s))[0]

    def of_member(self, name: str) -> TlsConfig:
        """That of a process of a local cluster, whose frontends are called fe-1 and fe-2."""
        return self.issue(name, "frontend" if name.startswith("fe-") else "node")
