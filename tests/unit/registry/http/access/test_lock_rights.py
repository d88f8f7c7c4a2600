"""``lock`` in the tokens file, and in `registry token`."""

from pathlib import Path

import pytest

from registry.http.access import accounts, token_file
from registry.http.access.accounts import Account
from registry.http.access.grants import Right
from tests.support.api.key_tokens import entry
from tests.unit.registry.http.access.test_key_patterns import of_accounts, token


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
    token_file.read(of_accounts("shop/*", lock=[pattern]))
    with pytest.raises(ValueError, match="take the locks of another"):
        token_file.read(of_accounts("*/*", lock=[pattern]))


def test_an_account_gets_the_locks_of_its_names() -> None:
    grants = token_file.read(of_accounts("*/*", lock="{namespace}.{name}-*")).grants
    grant = accounts.joined("shop/web", Account("shop", "web"), grants)

    assert grant.patterns(Right.LOCK) == ("shop.web-*",)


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
    assert "before version 0.4.0 refuse a file with `lock`" in first.stderr
    assert "backup" not in first.stderr
    assert not second.stderr


@pytest.mark.parametrize("is_folder", [False, True])
def test_a_token_is_replaced_under_its_name(tmp_path: Path, is_folder: bool) -> None:
    file = tmp_path / "z.toml"
    place = tmp_path if is_folder else file
    file.write_text(entry("shop", lock=["job"]) + entry("ops", admin=True))
    made = [token("create", place, "--name=shop", "--lock=job") for _ in range(2)]
    removed = token("remove", place, "--name=shop", "--keep-newest")
    again = token("remove", place, "--name=shop", "--keep-newest")

    tokens = ["shop", *(each.stdout.strip() for each in made), "ops"]
    known = map(token_file.read_tokens(place).of_token, tokens)
    assert [grant and grant.name for grant in known] == [None, None, "shop", "ops"]
    assert (removed.exit_code, again.exit_code) == (0, 1)
    assert "no older token" in again.stderr
