"""``lock`` in the tokens file, and in `registry token`."""

from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from registry.commands.root import root
from registry.http.access import accounts, token_file
from registry.http.access.accounts import Account
from registry.http.access.grants import Permission
from tests.support.api.key_tokens import entry
from tests.support.api.tokens import grant_in


def token(verb: str, file: Path, *options: str) -> Result:
    return CliRunner().invoke(root, ["token", verb, str(file), *options])


def of_accounts(accounts: str, lock: str) -> str:
    return f'[[token]]\nname = "a"\nservice_account = "{accounts}"\nlock = "{lock}"'


@pytest.mark.parametrize(
    ("pattern", "cause"),
    [
        ("leader:db", "right to register its service"),
        ("Leader:*", "right to register its service"),
        ("jobs/*", "the name of a lock"),
    ],
)
def test_a_pattern_that_permits_nothing_is_refused(
    tmp_path: Path, pattern: str, cause: str
) -> None:
    with pytest.raises(ValueError, match=cause):
        token_file.read(entry("a", lock=[pattern]))
    made = token("create", tmp_path / "t.toml", "--name", "a", "--lock", pattern)

    assert made.exit_code == 1
    assert f"--lock {pattern!r}: " in made.stderr


@pytest.mark.parametrize("pattern", ["*", "job", "{name}", "{namespace}-{name}"])
def test_accounts_of_any_namespace_get_no_common_lock(pattern: str) -> None:
    token_file.read(of_accounts("shop/*", pattern))
    with pytest.raises(ValueError, match="take the locks of another"):
        token_file.read(of_accounts("*/*", pattern))


def test_an_account_gets_the_locks_of_its_names() -> None:
    grants = token_file.read(of_accounts("*/*", lock="{namespace}.{name}-*")).grants
    grant = accounts.joined("shop/web", Account("shop", "web"), grants)

    assert grant.patterns(Permission.LOCK) == ("shop.web-*",)


def test_the_list_gets_a_column_only_once_a_token_has_locks(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    token("create", file, "--name", "ops", "--admin")
    before = token("list", file).stdout.splitlines()
    first = token("create", file, "--name", "a", "--lock", "job,batch-*")
    second = token("create", file, "--name", "b", "--lock", "*")
    after = token("list", file).stdout.splitlines()

    assert before[0].lower().split()[-1] == "backup"
    assert after[1].split() == [*before[1].split(), "-"]
    assert after[2].split()[-2:] == ["job", "batch-*"]
    assert not first.stderr
    assert not second.stderr


def test_a_token_is_replaced_under_its_name(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    file.write_text(entry("shop", lock=["job"]) + entry("ops", admin=True))
    made = [token("create", file, "--name=shop", "--lock=job") for _ in range(2)]
    removed = token("remove", file, "--name=shop", "--keep-newest")
    again = token("remove", file, "--name=shop", "--keep-newest")

    tokens = ["shop", *(each.stdout.strip() for each in made), "ops"]
    known = (grant_in(token_file.read_tokens(file), token) for token in tokens)
    assert [grant and grant.name for grant in known] == [None, None, "shop", "ops"]
    assert (removed.exit_code, again.exit_code) == (0, 1)
    assert "no older token" in again.stderr


def test_the_newest_token_is_not_guessed_among_files(tmp_path: Path) -> None:
    (tmp_path / "z.toml").write_text(entry("shop", lock=["job"]))
    token("create", tmp_path, "--name=shop", "--lock=job")
    refused = token("remove", tmp_path, "--name=shop", "--keep-newest")

    assert "the newest is not known" in refused.stderr
    assert len(token_file.read_tokens(tmp_path)) == 2
