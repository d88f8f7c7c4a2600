"""`registry keygen` makes a private key file, and never replaces one."""

import hmac
import resource
import stat
from base64 import urlsafe_b64encode
from pathlib import Path

from click.testing import CliRunner

from registry.commands.root import root


def test_a_key_file_is_private_and_never_replaced(tmp_path: Path) -> None:
    file = tmp_path / "raft.key"

    first = CliRunner().invoke(root, ["keygen", str(file)])
    content = file.read_text()
    second = CliRunner().invoke(root, ["keygen", str(file)])

    assert (first.exit_code, second.exit_code) == (0, 1)
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert content.startswith("srk1:")
    assert file.read_text() == content
    assert "exists already" in second.output


def test_the_read_key_follows_from_the_raft_key(tmp_path: Path) -> None:
    file = tmp_path / "raft.key"
    file.touch(0o600)
    file.write_text(f"srk1:{'A' * 43}\n")

    made = CliRunner().invoke(root, ["keygen", "--read-replicas", str(file)])

    derived = hmac.digest(bytes(32), b"service-registry read replicas", "sha256")
    assert made.output == f"srr1:{urlsafe_b64encode(derived).decode().rstrip('=')}\n"


def test_without_a_file_the_key_goes_to_stdout() -> None:
    keys = {CliRunner().invoke(root, ["keygen"]).output for _ in range(2)}

    assert len(keys) == 2
    assert all(len(key.splitlines()) == 1 for key in keys)


def test_a_full_disk_leaves_no_half_of_a_key(tmp_path: Path) -> None:
    file, limits = tmp_path / "raft.key", resource.getrlimit(resource.RLIMIT_FSIZE)
    # Files that may not grow stand for a disk that is full.
    resource.setrlimit(resource.RLIMIT_FSIZE, (10, limits[1]))
    try:
        refused = CliRunner().invoke(root, ["keygen", str(file)])
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    assert refused.exit_code == 1
    assert f"{file}: File too large" in refused.output
    assert CliRunner().invoke(root, ["keygen", str(file)]).exit_code == 0
