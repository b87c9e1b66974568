"""`metactl pki`: certificates that programs accept, and files that nobody overwrites by mistake."""

import datetime
import ipaddress
import os
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.x509.verification import PolicyBuilder, Store

from groundwork.core.errors import BadInput
from groundwork.runtime.certificate_ends import end_s
from groundwork.runtime.certificates import Files
from groundwork.runtime.config import TlsConfig
from metactl import pki as signing
from metactl.commands.pki import pki
from tests.authority import without_role


def _pki(folder: Path, *arguments: str) -> None:
    pki([*arguments, f"--folder={folder}"], standalone_mode=False)


def _certificate(folder: Path, name: str) -> x509.Certificate:
    return x509.load_pem_x509_certificate((folder / f"{name}.pem").read_bytes())


def _check(folder: Path, name: str, *hosts: str) -> None:
    """As a strict caller does it: the chain, the uses, the dates, and each host."""
    policy = PolicyBuilder().store(Store([_certificate(folder, "authority")]))
    for host in hosts:
        try:
            subject: x509.DNSName | x509.IPAddress = x509.IPAddress(ipaddress.ip_address(host))
        except ValueError:
            subject = x509.DNSName(host)
        policy.build_server_verifier(subject).verify(_certificate(folder, name), [])
    policy.build_client_verifier().verify(_certificate(folder, name), [])


def test_hosts_and_people_in_one_command_each(tmp_path: Path) -> None:
    """Each certificate names its holder and all ways to reach it, and only the owner of the folder reads the keys."""
    folder = tmp_path / "tls"
    _pki(folder, "authority")
    _pki(folder, "host", "s1.example.net", "metasrv-1", "--frontend=fe-1", "--also=10.0.0.1", "--also=::1")
    _pki(folder, "person", "on-call", "operator")
    for name in ("metasrv-1", "fe-1"):
        _check(folder, name, name, "s1.example.net", "10.0.0.1", "::1")
    _check(folder, "on-call")
    roles = {"metasrv-1": "metasrv:node", "fe-1": "metasrv:frontend", "on-call": "metasrv:operator"}
    for name, role in roles.items():
        said = _certificate(folder, name).extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        assert said.get_values_for_type(x509.UniformResourceIdentifier) == [role]
    assert {path.stat().st_mode & 0o777 for path in folder.iterdir()} == {0o600}
    assert folder.stat().st_mode & 0o777 == 0o700


def test_an_address_may_have_its_brackets(tmp_path: Path) -> None:
    """It has them in each file of settings."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "[fd01::9]", "dn-1", "--also=[::1]")
    _check(tmp_path, "dn-1", "fd01::9", "::1")
    for wrong in ("[fd01::9]:4002", "[fd01::9", "[s1.example.net]"):
        with pytest.raises(BadInput, match="without a port"):
            _pki(tmp_path, "host", wrong, "dn-2")


def test_programs_read_when_a_certificate_ends(tmp_path: Path) -> None:
    """For the alert, without the library that made it. One that cannot be read counts as ended."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "person", "on-call", "operator", "--days=9000")  # past 2050 a date has another form
    _pki(tmp_path, "person", "visitor", "reader", "--days=3")
    for name in ("authority", "on-call", "visitor"):
        assert end_s(tmp_path / f"{name}.pem") == _certificate(tmp_path, name).not_valid_after_utc.timestamp()
    (tmp_path / "broken.pem").write_bytes((tmp_path / "visitor.pem").read_bytes()[:100])
    assert end_s(tmp_path / "broken.pem") == end_s(tmp_path / "none.pem") == 0


def test_a_certificate_without_a_role_is_not_renewed(tmp_path: Path) -> None:
    """It would let nobody in. The message says what to do, and those beside it are not renewed either."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "s1.example.net", "dn-1")
    without_role(tmp_path, "dn-2")
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(BadInput, match=r"dn-2\.pem says no role.*metactl pki host"):
        _pki(tmp_path, "renew")
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before


def test_nothing_is_overwritten_but_by_renewal(tmp_path: Path) -> None:
    """A command that would overwrite a file has made nothing; a renewed certificate says what the old one said."""
    with pytest.raises(BadInput, match="metactl pki authority"):
        _pki(tmp_path, "person", "on-call", "reader")
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "s1.example.net", "dn-1", "--days=1")
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    for again in (("authority",), ("host", "s1.example.net", "dn-2", "dn-1"), ("person", "authority", "reader")):
        with pytest.raises(BadInput, match="exists, and is not overwritten"):
            _pki(tmp_path, *again)
    for wrong in (
        ("person", "../x", "reader"),
        ("host", "s1 example", "dn-2"),
        ("host", "s1"),
        ("renew", "dn-2"),
        ("host", "dn-1", "dn-2"),  # a host with the name of another process
    ):
        with pytest.raises(BadInput):
            _pki(tmp_path, *wrong)
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before
    _pki(tmp_path, "renew", "--yes")
    _check(tmp_path, "dn-1", "dn-1", "s1.example.net")
    assert {path.name for path, was in before.items() if path.read_bytes() != was} == {"dn-1.key", "dn-1.pem"}


def test_a_renewed_certificate_is_good_for_as_long_as_the_old_one_was(tmp_path: Path) -> None:
    """None can be revoked, so one that was made short on purpose must stay so."""

    def days_left(name: str) -> int:
        left = _certificate(tmp_path, name).not_valid_after_utc - datetime.datetime.now(datetime.UTC)
        return round(left / datetime.timedelta(days=1))

    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "s1.example.net", "dn-1")
    _pki(tmp_path, "person", "on-call", "operator", "--days=90")
    _pki(tmp_path, "renew", "--yes")
    assert (days_left("dn-1"), days_left("on-call")) == (825, 90)
    _pki(tmp_path, "renew", "on-call", "--days=200", "--yes")
    assert days_left("on-call") == 200


def test_nothing_is_signed_by_the_key_of_another_authority(tmp_path: Path) -> None:
    """While the authority changes, its file has two certificates; afterwards it has the new one, beside the old key."""
    old, new = tmp_path / "old", tmp_path / "new"
    for folder in (old, new):
        _pki(folder, "authority")
    ours, theirs = ((folder / "authority.pem").read_bytes() for folder in (old, new))
    (old / "authority.pem").write_bytes(theirs + ours)
    _pki(old, "person", "on-call", "operator")
    _certificate(old, "on-call").verify_directly_issued_by(x509.load_pem_x509_certificate(ours))
    (old / "authority.pem").write_bytes(theirs)
    with pytest.raises(BadInput, match=r"does not belong to authority\.pem"):
        _pki(old, "renew", "--yes")


def test_nobody_gets_a_name_that_another_certificate_has_as_its_host(tmp_path: Path) -> None:
    """The datanode on the host metasrv-2 would be let in as the replica of that name, whichever is signed first."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "metasrv-2", "dn-2")
    for posed_as in (("host", "metasrv-2", "metasrv-2"), ("host", "s2.example.net", "metasrv-2")):
        with pytest.raises(BadInput, match=r"dn-2\.pem has metasrv-2 as its host.*could pose as"):
            _pki(tmp_path, *posed_as)
    assert not (tmp_path / "metasrv-2.pem").exists()


def test_renewal_asks_first(tmp_path: Path) -> None:
    """Without a terminal and without `--yes` it says whose keys it would replace, and leaves them."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "s1.example.net", "dn-1", "dn-2")
    before = {path: path.read_bytes() for path in tmp_path.iterdir()}
    with pytest.raises(BadInput, match=r"--yes.*would replace the key and the certificate of dn-1, dn-2 in "):
        _pki(tmp_path, "renew")
    assert {path: path.read_bytes() for path in tmp_path.iterdir()} == before
    _pki(tmp_path, "renew", "dn-2", "--yes")
    assert {path.name for path, was in before.items() if path.read_bytes() != was} == {"dn-2.key", "dn-2.pem"}


def test_an_authority_of_another_kind_is_refused(tmp_path: Path) -> None:
    """One that another program made has perhaps an RSA key. The message says who can sign by it."""
    _pki(tmp_path, "authority")
    key = rsa.generate_private_key(65_537, 2048).private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    (tmp_path / "authority.key").write_bytes(key)
    with pytest.raises(BadInput, match="not on an elliptic curve: sign by the program that made it"):
        _pki(tmp_path, "person", "on-call", "operator")


def test_a_key_is_read_again_when_its_mode_is_mended(tmp_path: Path) -> None:
    """chmod and chown leave the time of a file as it was. Root reads whatever the mode, so here the key is cut off."""
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "localhost", "dn-1")
    key = tmp_path / "dn-1.key"
    files = Files(TlsConfig(str(tmp_path / "dn-1.pem"), str(key), str(tmp_path / "authority.pem")))
    _pki(tmp_path, "renew", "--yes")
    whole = key.read_bytes()
    key.write_bytes(b"")
    assert not files.renewed()
    copied = key.stat()
    key.write_bytes(whole)
    os.utime(key, ns=(copied.st_atime_ns, copied.st_mtime_ns))
    while key.stat().st_ctime_ns == copied.st_ctime_ns:  # the clock of files goes in steps of some milliseconds
        key.chmod(0o640)
    assert files.renewed()
    assert files.pems[1] == whole


def test_an_interrupted_command_says_how_to_finish_it(tmp_path: Path) -> None:
    """`authority` advised `renew`, and `renew` advised `authority`."""
    _pki(tmp_path, "authority")
    (tmp_path / "authority.pem").rename(tmp_path / "authority.pem.new")
    with pytest.raises(BadInput, match=r"rename \S+authority\.pem\.new to"):
        _pki(tmp_path, "authority")


def test_an_authority_that_ends_says_so(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    """A renewal gave the same end in silence, and later a traceback."""
    monkeypatch.setattr(signing, "AUTHORITY_DAYS", 20)
    _pki(tmp_path, "authority")
    _pki(tmp_path, "host", "s1.example.net", "dn-1", "--days=10")
    assert not capsys.readouterr().err
    _pki(tmp_path, "renew", "--yes", "--days=30")
    assert "no certificate outlasts it" in capsys.readouterr().err
    monkeypatch.setattr(signing, "_now", lambda: datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=22))
    with pytest.raises(BadInput, match="ended on"):
        _pki(tmp_path, "renew", "--yes")
