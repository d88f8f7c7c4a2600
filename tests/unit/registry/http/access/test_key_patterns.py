"""``read_keys`` and ``write_keys`` in the tokens file, and in `registry token`."""

import tomllib
from pathlib import Path

import orjson
import pytest
from click.testing import CliRunner, Result

from bench.launchers import issuer
from registry.commands.root import root
from registry.errors import NotPermitted
from registry.http.access import token_file
from registry.http.access.gate import demand
from registry.http.access.grants import Grant, Permission
from registry.support.wording.redaction import redact
from tests.support.api.key_tokens import entry

ODD_KEYS = ('a"b', "a\\b", "100%s", "shop,prod", "a b", "a\nb\x7f", "ü😀\u202e", "{x}")


def of_accounts(accounts: str, **rights: object) -> str:
    lines = [f"{key} = {orjson.dumps(value).decode()}" for key, value in rights.items()]
    return issuer.entry(f'service_account = "{accounts}"', *lines)


@pytest.mark.parametrize("right", ["read_keys", "write_keys"])
@pytest.mark.parametrize(
    ("value", "advice"),
    [
        (["/config/*"], "no key begins with a slash"),
        (["config/*/db"], "only at the end"),
        (["config/**"], "only at the end"),
        (["config/"], r"add \* at its end"),
        ([""], "use a key"),
        (["ü" * 513], "at most 1024 bytes"),
        (["apps/{name}/*"], "only for an entry with service_account"),
        ("a/*, b/*", r'_keys = \["'),
        (True, r'_keys = \["'),
    ],
)
def test_a_wrong_pattern_is_refused(right: str, value: object, advice: str) -> None:
    with pytest.raises(ValueError, match=advice):
        token_file.read(entry("shop", **{right: value}))


def test_one_text_is_one_pattern_and_writing_includes_reading() -> None:
    longest = "k" * 1024 + "*"
    (grant,) = token_file.read(entry("a", read_keys="a/*", write_keys=[longest])).grants

    assert grant.patterns(Permission.READ_KEYS) == ("a/*", longest)
    assert grant.patterns(Permission.WRITE_KEYS) == (longest,)


@pytest.mark.parametrize("key", [*ODD_KEYS, "a/", "a*b", "*", "a/{name}/b"])
def test_the_line_in_a_refusal_permits_the_key(key: str) -> None:
    with pytest.raises(NotPermitted) as refusal:
        demand(
            Grant("shop", {Permission.WRITE_KEYS: ("own/*",)}),
            Permission.WRITE_KEYS,
            key,
        )
    line = refusal.value.detail.partition(" it needs ")[2].rpartition(" in the")[0]
    (grant,) = token_file.read(entry("shop") + line).grants

    assert line.isprintable()
    demand(grant, Permission.WRITE_KEYS, key, "own/a")


@pytest.mark.parametrize(
    "rights",
    [
        {"write_keys": ["locks/*"]},
        {"write_keys": ["apps/{name}/*"]},
        {"write_keys": ["apps/{namespace}*"]},
        {"write_keys": ["apps/{namespace}-{name}/*"]},
        {"write_keys": ["apps/{name}/{namespace}/*"]},
        {"read_keys": ["*"]},
        {"read_keys": ["config/{name}/*"]},
        {"read_keys": ["config/{namespace}*"]},
        {"read_keys": ["apps/*"], "write_keys": ["apps/{namespace}/*"]},
    ],
)
def test_unnamed_namespaces_cannot_reach_each_others_keys(
    rights: dict[str, object],
) -> None:
    token_file.read(of_accounts("shop/*", **rights))
    with pytest.raises(ValueError, match="could reach the keys of another"):
        token_file.read(of_accounts("team-*/*", **rights))


def test_each_account_gets_its_own_keys_and_the_common_ones() -> None:
    text = of_accounts(
        "*/*",
        read_keys=["config/application/*", "config/{namespace}.{name}/*"],
        write_keys=["service/{namespace}-pg/*", "locks/{namespace}"],
    )
    grant = issuer.admit(issuer.trusting(text), issuer.CLUSTER.token("shop/web"))

    assert grant.patterns(Permission.READ_KEYS) == (
        "config/application/*",
        "config/shop.web/*",
        "service/shop-pg/*",
        "locks/shop",
    )


def test_a_mistyped_placeholder_does_not_become_a_common_folder() -> None:
    with pytest.raises(ValueError, match="the only placeholders are"):
        token_file.read(of_accounts("shop/*", write_keys=["apps/{account}/*"]))


def token(verb: str, file: Path, *options: str) -> Result:
    return CliRunner().invoke(root, ["token", verb, str(file), *options])


def test_the_command_writes_any_key_as_it_is(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    options = [f"--write-keys={key}" for key in ODD_KEYS]
    made = token("create", file, "--name", "a", "--read-keys", "c/*", *options)
    before = file.read_text()
    refused = token("create", file, "--name", "b", "--read-keys", "a\udcff")

    assert made.exit_code == 0, made.output
    (written,) = tomllib.loads(before)["token"]
    assert (written["read_keys"], written["write_keys"]) == (["c/*"], [*ODD_KEYS])
    assert (refused.exit_code, file.read_text()) == (1, before)


def test_the_command_tells_what_keys_need(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    first = token("create", file, "--name", "a", "--write-keys", "a/*")
    token("create", file, "--name", "backup", "--backup")
    second = token("create", file, "--name", "b", "--write-keys", "b/*")
    removed = token("remove", file, "--name", "backup")

    assert "version" not in first.stderr
    assert "No key can be written" in first.stderr
    assert not second.stderr
    assert "No key can be written" in removed.stderr


@pytest.mark.parametrize("right", ["--read-keys", "--write-keys", "--discover"])
def test_a_token_for_keys_has_its_own_prefix(tmp_path: Path, right: str) -> None:
    made = token("create", tmp_path / "t.toml", "--name", "a", right, "*").stdout

    assert made.startswith("srt_keys_") == right.endswith("keys")
    assert redact(made) == "srt_(hidden)\n"


def test_the_command_notes_a_key_that_may_be_meant_as_a_folder(tmp_path: Path) -> None:
    keys = [f"--read-keys={key}" for key in ("config/shop", "tofu", "tofu/*")]
    made = token("create", tmp_path / "t.toml", "--name", "a", *keys)

    assert "'config/shop' matches only this one key" in made.stderr
    assert "tofu" not in made.stderr


@pytest.mark.parametrize(
    "mistake",
    ["--read-keys=/a", "--register=*a", "--per-second=0", "--name=", '--name=a"b'],
)
def test_a_mistake_names_its_option(tmp_path: Path, mistake: str) -> None:
    made = token("create", tmp_path / "t.toml", "--name", "a", "--admin", mistake)

    assert made.exit_code == 1
    assert mistake.partition("=")[0] in made.stderr
    assert "line" not in made.stderr


def test_the_list_gets_columns_for_keys_only_at_its_end(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    token("create", file, "--name", "ops", "--admin")
    before = token("list", file).stdout.splitlines()
    token("create", file, "--name", "a", "--read-keys", "a b", "--write-keys", "c/*")
    after = token("list", file).stdout.splitlines()

    assert before[0].lower().split()[-1] == "backup"
    assert after[1].split() == [*before[1].split(), "-", "-"]
    assert after[2].split()[-4:] == ['"a', 'b"', "c/*", "c/*"]
