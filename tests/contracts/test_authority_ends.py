"""When an authority ends, no new connection works. Other tools than `metactl pki` let certificates outlast it."""

import math
import time
from pathlib import Path

import pytest
from prometheus_client import CollectorRegistry

from groundwork.runtime.certificate_ends import authority_end_s, end_s
from groundwork.runtime.certificates import why_refused
from groundwork.runtime.config import TlsConfig
from groundwork.runtime.pages import ProcessMetrics
from metasrv.core.chores import AUTHORITY, of_certificates
from tests.authority import signer


def _tls(own: Path, behind_it: list[Path], trusted: list[Path]) -> TlsConfig:
    chain, authority = own.with_name("chain.pem"), own.with_name("authority.pem")
    chain.write_bytes(b"".join(path.read_bytes() for path in (own, *behind_it)))
    authority.write_bytes(b"".join(path.read_bytes() for path in trusted))
    return TlsConfig(str(chain), str(own.with_suffix(".key")), str(authority))


@pytest.mark.parametrize("is_sent_along", [False, True])
@pytest.mark.parametrize(("root_days", "middle_days"), [(10, 100), (100, 10)])
def test_the_first_end_above_a_certificate_is_told(
    tmp_path: Path, root_days: int, middle_days: int, is_sent_along: bool
) -> None:
    """An intermediate authority may stand in either file. One that signed nothing here does not count."""
    root, former = signer(tmp_path, "root", root_days), signer(tmp_path, "former", 1)
    middle = signer(tmp_path, "middle", middle_days, root)
    own = signer(tmp_path, "dn-1", 365, middle)
    tls = _tls(own, [middle], [former, root]) if is_sent_along else _tls(own, [], [former, middle, root])
    assert not why_refused(tls)
    registry = CollectorRegistry()
    ProcessMetrics(registry, tls)
    told_s = registry.get_sample_value("metasrv_certificate_end_timestamp_seconds", {"file": tls.authority})
    assert told_s == min(end_s(root), end_s(middle))
    (finding,) = of_certificates({AUTHORITY: authority_end_s(tls), "dn-1": end_s(own)}, time.time())
    assert "the certificate of an authority ends in 10.0 days" in repr(finding)
    assert "pki renew" not in repr(finding)


@pytest.mark.parametrize("same_key", [False, True])
def test_a_new_authority_of_the_same_name_helps_only_with_the_same_key(tmp_path: Path, same_key: bool) -> None:
    """Else the warning would end as soon as it is appended, though nobody was signed anew."""
    root = signer(tmp_path, "root", 10)
    new = signer(tmp_path / "new", "root", 100, renews=root if same_key else None)
    tls = _tls(signer(tmp_path, "dn-1", 365, root), [], [root, new])
    assert authority_end_s(tls) == end_s(new if same_key else root)


def test_a_wrong_file_is_not_called_an_end(tmp_path: Path) -> None:
    """`metasrv_certificate_usable` tells of it, with the right advice."""
    root, other = signer(tmp_path, "root", 100), signer(tmp_path, "other", 1)
    tls = _tls(signer(tmp_path, "dn-1", 365, root), [], [other])
    assert authority_end_s(tls) == math.inf
    Path(tls.authority).write_bytes(root.read_bytes()[:100])
    assert authority_end_s(tls) == math.inf
