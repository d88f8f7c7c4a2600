"""The private names of aiohttp that a replica needs."""

import re
import tomllib

import pytest
from aiohttp import web

from bench.launchers.replica import TOP
from cluster.errors import StartRefused
from registry.config.settings import ClusterSettings, Config
from registry.node.node import RegistryNode
from registry.support.private_apis import required_names
from registry.support.private_apis.required_names import NEEDED, TESTED_VERSION
from tests.support.command_line import run, unused_url
from tests.support.import_rules import Module
from tests.support.private_api_rules import inherited_names


def test_the_installed_aiohttp_has_all_names() -> None:
    required_names.check_aiohttp()


@pytest.mark.parametrize("owner", NEEDED)
def test_without_a_name_no_replica_starts(owner: type, monkeypatch, tmp_path) -> None:
    monkeypatch.setitem(NEEDED, owner, (*NEEDED[owner], "_renamed"))
    reason = f"lacks {owner.__name__}._renamed: install aiohttp=={TESTED_VERSION}"

    with pytest.raises(StartRefused, match=reason):
        RegistryNode(Config(cluster=ClusterSettings(data_dir=str(tmp_path))))
    assert list(tmp_path.iterdir()) == []


def test_only_the_server_is_bound_to_the_locked_minor_release() -> None:
    project = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
    lock = (TOP / "deploy/locks/runtime.lock").read_text()
    minor = int(TESTED_VERSION.split(".")[1])
    allowed = re.compile(rf"aiohttp>=3\.{minor}\.\d+,<3\.{minor + 1}")

    assert f"\naiohttp=={TESTED_VERSION} " in lock
    assert any(map(allowed.fullmatch, project["optional-dependencies"]["server"]))
    assert "aiohttp>=3.13,<4" in project["dependencies"]


def test_the_list_has_every_inherited_name_in_use() -> None:
    files = (TOP / "registry/support/private_apis").glob("*.py")
    used = {
        owner: names
        for file in files
        for owner, names in inherited_names(Module(file.name, file.read_text()))
        if names
    }

    assert used == {o: set(n) for o, n in NEEDED.items() if o is not web.BaseRequest}


def test_without_a_name_no_proxy_starts(monkeypatch) -> None:
    monkeypatch.setitem(NEEDED, web.BaseRequest, ("_renamed",))
    result = run(unused_url(), "proxy", "--listen", "0")
    assert "lacks BaseRequest._renamed" in result.output
