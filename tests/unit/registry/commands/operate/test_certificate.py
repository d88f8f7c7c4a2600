"""`registry certificate`, in an operator's folder."""

import contextlib
import errno
import os
import ssl
import subprocess
from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import Mock

import pytest
from click.testing import CliRunner
from cryptography import x509

from bench.launchers.certificates import DAY, Authority
from cluster.transport.settings import Tls
from cluster.transport.tls import client_context, flaw_of, server_context
from registry.commands.operate.certificate import certificate
from tests.support.strict_tls import strictly_trusting

THREE = "create a=host1 b=host2 c=host3 --name registry.example.com"
# As the manual of version 0.2.0 made them, but with the key usage of strict clients.
BY_OPENSSL = """
openssl req -x509 -newkey rsa:2048 -nodes -days 3650 -subj /CN=registry-ca \
  -keyout ca.key -out ca.pem -addext basicConstraints=critical,CA:TRUE \
  -addext keyUsage=critical,keyCertSign,cRLSign
openssl req -x509 -CA ca.pem -CAkey ca.key -newkey rsa:2048 -nodes -days 5 -subj /CN=a \
  -keyout a.key -out a.pem -addext basicConstraints=critical,CA:FALSE \
  -addext subjectAltName=DNS:a,DNS:Host1,IP:10.0.0.1,URI:spiffe://example/a
"""


@pytest.fixture(autouse=True)
def _in_empty_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def run(line: str, exit_code: int = 0) -> str:
    result = CliRunner().invoke(certificate, line, catch_exceptions=False)
    assert result.exit_code == exit_code, result.output
    return result.output


def files() -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in Path().iterdir()}


def refusal(line: str, exit_code: int = 1) -> str:
    before = files()
    said = run(line, exit_code)
    assert files() == before
    return said


def days_left(file: str) -> int:
    ends = x509.load_pem_x509_certificate(files()[file]).not_valid_after_utc
    return round((ends - datetime.now(UTC)) / DAY)


def assert_accepted(node_id: str, *hosts: str) -> None:
    """By the other replicas, and by strict clients of each host."""
    tls = Tls(Path(f"{node_id}.pem"), Path(f"{node_id}.key"), Path("ca.pem"))
    serving = server_context(tls, node_id)
    assert flaw_of(serving, client_context(tls, node_id)) == ""
    for host in hosts:
        up, down = ssl.MemoryBIO(), ssl.MemoryBIO()
        client = strictly_trusting("ca.pem").wrap_bio(down, up, server_hostname=host)
        for side in (client, serving.wrap_bio(up, down, server_side=True)):
            with contextlib.suppress(ssl.SSLWantReadError):
                side.do_handshake()
        client.do_handshake()


def test_create_makes_an_authority_and_certificates_for_a_year() -> None:
    said = run(THREE)

    assert "a new authority" in said
    assert {name: Path(name).stat().st_mode & 0o777 for name in files()} == {
        f"{stem}.{kind}": mode
        for stem in ("ca", "a", "b", "c")
        for kind, mode in (("pem", 0o644), ("key", 0o600))
    }
    assert (days_left("b.pem"), days_left("ca.pem")) == (365, 3650)
    assert_accepted("b", "host2", "registry.example.com", "localhost", "127.0.0.1")
    with pytest.raises(ssl.SSLCertVerificationError):
        assert_accepted("b", "host1")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "node_id", "host"),
    [
        ("a=host1:8101,b=10.0.0.2:8101", "b", "10.0.0.2"),
        ("a=[fd00::1]:8101", "a", "fd00::1"),
        ("a=fd00::1:8101", "a", "fd00::1:8101"),
        ("a=[fe80::1%eth0]", "a", "fe80::1"),
        ("Node.A=Host1.example.com.", "Node.A", "host1.example.com"),
        ("10.0.0.1=10.0.0.1", "10.0.0.1", "10.0.0.1"),
        ("host1=host1 host2=host2", "host1", "host1"),
        ("a=host1 --name lb,https://lb.example.com:8100/", "a", "lb.example.com"),
        ("a=host1 --name *.example.com", "a", "lb.example.com"),
    ],
)
def test_spellings_of_ids_and_hosts(words: str, node_id: str, host: str) -> None:
    run(f"create {words}")
    assert_accepted(node_id, host)
    run("renew")
    assert_accepted(node_id, host)


@pytest.mark.parametrize(
    ("words", "exit_code", "reason"),
    [
        ("host1", 2, "must be ID=HOST"),
        ("''", 2, "must be ID=HOST"),
        ("../a=host1", 2, "the id '../a' must be"),
        ("a=host1 a=host2", 2, "twice"),
        ("a=10.0.0.256", 2, "not the name or IP"),
        ("a=0.0.0.0:8101", 2, "not the name or IP"),
        ("a=bücher", 2, "not the name or IP"),
        ("a=host1 --days 0", 2, "--days"),
        ("ca=host1", 1, "would replace ca.key"),
        ("a=host1 A=host2", 1, "would replace a.key"),
        ("a=host1 b=host2 --name B", 1, "a could pose as the replica b"),
        ("a=b b=host2", 1, "a could pose as the replica b"),
    ],
)
def test_mistakes_write_nothing(words: str, exit_code: int, reason: str) -> None:
    assert reason in refusal(f"create {words}", exit_code)


def test_a_second_run_changes_nothing() -> None:
    run(THREE)
    before = files()

    assert "kept a.pem" in run(THREE)
    assert files() == before


def test_create_replaces_a_lost_key_and_keeps_the_names() -> None:
    run(THREE)
    Path("a.key").unlink()
    run("create a=host1")

    assert_accepted("a", "registry.example.com")


def test_a_fourth_replica_is_added_later() -> None:
    run(THREE)
    before = files()

    assert "could pose" in refusal("create d=host4 --name a")
    assert "could pose" in refusal("create host1=host4")
    assert "--name registry.example.com" in run("create d=host4")
    assert "Warning" not in run("create d=host4 --name registry.example.com")
    assert before.items() < files().items()
    assert_accepted("d", "host4", "registry.example.com")


def test_foreign_files_are_never_replaced(tmp_path: Path) -> None:
    run(THREE)
    Authority(tmp_path, "company").issue("lb", dns=("lb",)).cert_file.rename("lb.pem")
    Path("raft.key").write_text("srk1:")
    before = files()

    assert "lb.pem exists" in refusal("create lb=host4")
    assert "raft.key exists" in refusal("create raft=host4")
    assert "skipped lb.pem" in run("renew")
    changed = {name for name, _ in files().items() - before.items()}
    assert changed == {f"{one}.{kind}" for one in "abc" for kind in ("pem", "key")}


@pytest.mark.parametrize("line", ["renew", "add-authority", "remove-old-authority"])
def test_the_wrong_folder_gets_no_authority(line: str) -> None:
    assert "has no ca.pem" in refusal(line)


@pytest.mark.parametrize("line", ["renew", "create d=host4"])
@pytest.mark.parametrize(
    ("source", "target", "reason"),
    [
        ("ca.key", "away", "but no ca.key"),
        ("ca.pem", "away", "has no ca.pem"),
        ("a.key", "ca.key", "not the key of ca.pem"),
        ("a.key", "ca.pem", "ca.pem is damaged"),
    ],
)
def test_half_an_authority_is_refused(
    line: str, source: str, target: str, reason: str
) -> None:
    run(THREE)
    Path(source).replace(target)

    assert reason in refusal(line)


@pytest.mark.slow
def test_renew_takes_what_openssl_made() -> None:
    subprocess.run(["sh", "-ec", BY_OPENSSL], check=True, capture_output=True)

    assert "for a, Host1, 10.0.0.1, spiffe://example/a\n" in run("renew --days 90")
    assert days_left("a.pem") == 90
    assert_accepted("a", "host1", "10.0.0.1")


def test_certificates_end_with_their_authority(tmp_path: Path) -> None:
    authority = Authority(tmp_path, left=10 * DAY)
    authority.write_key()

    assert "certificate create" in refusal("renew")
    assert run(THREE).count("Warning: the authority expires on") == 1
    assert days_left("a.pem") == 10
    authority.renew(-DAY / 2)
    assert "ca.pem expired" in refusal("renew")
    run("add-authority")
    assert "Warning" not in run("renew --days 3650")


@pytest.mark.parametrize("is_key_lost", [False, True])
def test_certificates_hold_at_each_step_of_a_change(is_key_lost: bool) -> None:
    run(THREE)
    old = files()["ca.pem"]
    if is_key_lost:
        Path("ca.key").unlink()

    run("add-authority")
    assert_accepted("a", "host1")
    assert "several authorities" in refusal("add-authority")
    assert "still needed for a, b, c" in refusal("remove-old-authority")
    run("renew")
    assert_accepted("a", "host1")
    run("remove-old-authority")
    assert_accepted("a", "host1")
    assert old not in files()["ca.pem"]
    assert "kept ca.pem" in run("remove-old-authority")


def test_the_key_decides_which_of_two_authorities_signs() -> None:
    run(THREE)
    old = files()["ca.pem"]
    run("add-authority")
    Path("old-ca.key").replace("ca.key")
    run("renew")
    run("remove-old-authority")

    assert files()["ca.pem"] == old
    assert_accepted("a", "host1")


def test_an_intermediate_authority_keeps_its_root(tmp_path: Path) -> None:
    Authority(tmp_path, parent=Authority(tmp_path, "root")).write_key()
    Path("ca.pem").write_bytes(files()["root.pem"] + files()["ca.pem"])
    run(THREE)
    run("remove-old-authority")

    assert_accepted("a")


def test_a_full_disk_changes_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    run(THREE)
    full = OSError(errno.ENOSPC, "No space left on device")
    monkeypatch.setattr(os, "fsync", Mock(side_effect=[None, None, None, full]))

    assert "No space left" in refusal("renew")
