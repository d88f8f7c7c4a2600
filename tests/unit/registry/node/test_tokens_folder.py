"""A folder of token files, as Kubernetes projects it from Secrets and ConfigMaps."""

import pytest
from click.testing import CliRunner

from bench.launchers.issuer import SHOP, entry
from registry.commands.root import root
from registry.http.access import token_file
from registry.http.access.token_file import read_tokens
from registry.node.tls_and_tokens import WatchedFiles

OPS = entry('certificate = "ops"')
ISSUER = '[[issuer]]\naudience = "staging"\n'


def project(folder, version, **texts):
    for link in [each for each in folder.iterdir() if each.is_symlink()]:
        link.unlink()
    (folder / f"..{version}").mkdir()
    (folder / "..data").symlink_to(f"..{version}")
    for name, text in texts.items():
        (folder / f"..data/{name}.toml").write_text(text)
        (folder / f"{name}.toml").symlink_to(f"..data/{name}.toml")


def test_changed_new_and_removed_files_are_noticed(tmp_path):
    (tmp_path / ".hidden.toml").write_text("wrong")
    project(tmp_path, 0, a="# none")
    sizes = []
    watched = WatchedFiles([tmp_path], lambda: sizes.append(len(read_tokens(tmp_path))))
    for version, texts in enumerate(({"a": SHOP}, {"a": SHOP, "b": OPS}, {"b": OPS})):
        project(tmp_path, version + 1, **texts)
        watched.read_now()
        watched.read_now()
    assert sizes == [1, 2, 1]


@pytest.mark.parametrize(
    ("texts", "said"),
    [
        ({"a": OPS, "b": OPS}, "b.toml: line 1: token 1 .* the same"),
        ({"a": OPS, "b": "="}, "b.toml: "),
        ({"a": OPS, "b": ""}, "b.toml: is empty"),
        ({"a": "#" * 600, "b": "#" * 600}, "is larger"),
        ({}, "0 files"),
    ],
)
def test_mistake_names_its_file(tmp_path, monkeypatch, texts, said):
    monkeypatch.setattr(token_file, "MAX_FILE_BYTES", 1_000)
    project(tmp_path, 0, **texts)
    with pytest.raises(ValueError, match=said):
        read_tokens(tmp_path)


def test_commands_change_a_folder_and_keep_its_issuers(tmp_path):
    def token(verb, *options):
        result = CliRunner().invoke(root, ["token", verb, str(tmp_path), *options])
        assert result.exit_code == 0, result.output
        return result.output

    (tmp_path / "a.toml").write_text(OPS + ISSUER)
    (tmp_path / "b.toml").write_text(SHOP)
    assert [issuer.audience for issuer in read_tokens(tmp_path).issuers] == ["staging"]
    token("create", "--name", "new", "--admin")
    assert "shop/*" in token("list")
    token("remove", "--name", "pods")

    assert [grant.name for grant in read_tokens(tmp_path).grants] == ["new"]
    assert (tmp_path / "a.toml").read_text() == ISSUER
