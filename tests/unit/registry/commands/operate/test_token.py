"""`registry token` changes a file that running replicas read."""

import os
import resource
from pathlib import Path

import pytest
from click.testing import CliRunner

from registry.commands.root import root
from registry.http.access.grants import Permission
from registry.http.access.token_file import read_tokens
from tests.support.api.tokens import grant_in
from tests.support.command_line import run, unused_url

OTHER_USER = 12_345


def test_removing_a_token_keeps_owner_and_mode_of_the_file(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    for name in ("old", "new"):
        command = ["token", "create", str(file), "--name", name, "--admin"]
        assert CliRunner().invoke(root, command).exit_code == 0
    file.chmod(0o640)
    if os.geteuid() == 0:
        os.chown(file, OTHER_USER, OTHER_USER)
    before = file.stat()
    removed = CliRunner().invoke(root, ["token", "remove", str(file), "--name", "old"])
    after = file.stat()

    assert removed.exit_code == 0, removed.output
    assert [one.name for one in read_tokens(file).by_digest.values()] == ["new"]
    assert (after.st_mode, after.st_uid, after.st_gid) == (
        before.st_mode,
        before.st_uid,
        before.st_gid,
    )


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le"])
def test_a_file_that_windows_has_saved_can_be_changed(
    tmp_path: Path, encoding: str
) -> None:
    file = tmp_path / "tokens.toml"
    text = '# für alle\r\n[[token]]\r\nname = "Jürgen"\r\ncertificate = "j"'
    file.write_bytes(text.encode(encoding))
    command = ["token", "create", str(file), "--name", "shop", "--register", "a, b*"]
    created = CliRunner().invoke(root, command)

    assert created.exit_code == 0, created.output
    grant = grant_in(read_tokens(file), created.output.strip())
    assert grant is not None
    assert grant.services[Permission.REGISTER] == ("a", "b*")
    assert [one.name for one in read_tokens(file).grants] == ["shop", "Jürgen"]
    removed = CliRunner().invoke(root, ["token", "remove", str(file), "--name", "shop"])
    assert removed.exit_code == 0, removed.output
    assert [one.name for one in read_tokens(file).grants] == ["Jürgen"]


def test_second_token_of_a_name_is_told(tmp_path: Path) -> None:
    command = ["token", "create", str(tmp_path / "t"), "--name", "shop", "--admin"]
    outputs = [CliRunner().invoke(root, command).output for _ in range(2)]

    assert "several tokens" not in outputs[0]
    assert "shop has several tokens now" in outputs[1]


def test_full_disk_does_not_damage_the_other_tokens(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    create = ["token", "create", str(file), "--name", "old", "--admin"]
    assert CliRunner().invoke(root, create).exit_code == 0
    before, limits = file.read_text(), resource.getrlimit(resource.RLIMIT_FSIZE)
    # Files that may not grow further stand for a disk that is full.
    resource.setrlimit(resource.RLIMIT_FSIZE, (len(before) + 20, limits[1]))
    try:
        refused = CliRunner().invoke(root, [*create[:4], "new", "--admin"])
    finally:
        resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    assert refused.exit_code == 1
    assert f"{file}: File too large" in refused.output
    assert file.read_text() == before


@pytest.mark.parametrize(
    "services", [["ca.pem", "tokens.toml"], ["tokens.toml"], ["shop", "pay"]]
)
def test_a_star_that_the_shell_has_replaced_is_no_service(
    tmp_path: Path, services: list[str]
) -> None:
    file = tmp_path / "tokens.toml"
    command = ["token", "create", str(file), "--name", "shop", "--discover", *services]
    result = CliRunner().invoke(root, command)

    assert result.exit_code == 2
    assert "write '*' with its quotes" in result.output
    assert not file.exists()


def test_a_service_may_have_the_name_of_the_only_other_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("shop").mkdir()
    Path("t").write_text("# A comment.\n")
    result = run(unused_url(), "token", "create", "--name=x", "--register", "shop", "t")

    assert result.exit_code == 0, result.output


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("create t --name a --admin --expires 90d", "--expires is only for tokens in"),
        ("remove t --name a --id 1", "--id is only for tokens in the cluster"),
        ("list t --name a", "--name is only for tokens in the cluster"),
        ("create --name a", "needs a right"),
        ("create --name a --admin --certificate=", "--certificate is empty"),
        ("remove --name a --id=", "--id is empty"),
        ("change --name a", "name what to change"),
        ("change --name a --admin --without admin", "contradicts"),
        ("rotate --name a --token-file t", "If that was your own token"),
    ],
)
def test_wrong_usage_changes_nothing(tmp_path, monkeypatch, line, reason):
    monkeypatch.chdir(tmp_path)
    Path("t").touch()
    result = run(unused_url(), "token", *line.split())

    assert (result.exit_code, result.stdout, Path("t").read_text()) == (2, "", "")
    assert reason in result.stderr
