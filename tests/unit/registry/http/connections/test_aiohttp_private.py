"""The private names of aiohttp that a replica needs."""

import ast
import inspect
import re
import tomllib

import pytest
from aiohttp import web

from bench.launchers.replica import TOP
from cluster.errors import StartRefused
from registry.config.settings import ClusterSettings, Config
from registry.http.connections import aiohttp_private
from registry.http.connections.aiohttp_private import NEEDED, TESTED_VERSION
from registry.http.connections.connection import ApiProtocol
from registry.node.node import RegistryNode
from tests.support.command_line import run, unused_url


def test_the_installed_aiohttp_has_all_names() -> None:
    aiohttp_private.check_aiohttp()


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
    assert "aiohttp>=3.11,<4" in project["dependencies"]


def test_the_list_has_every_name_in_use() -> None:
    tree = ast.parse(inspect.getsource(ApiProtocol))
    used = {
        node.attr
        for node in ast.walk(tree)
        if isinstance(node, ast.Attribute)
        and isinstance(node.value, ast.Name)
        and node.value.id == "self"
    }
    inherited = {
        name
        for owner in web.RequestHandler.__mro__
        for name in getattr(owner, "__slots__", ())
        if name.startswith("_")
    }
    own = set(ApiProtocol.__slots__)

    assert used & inherited - own == set(aiohttp_private.OF_HANDLER)


def test_the_list_has_every_name_that_the_proxy_uses() -> None:
    source = "".join(p.read_text() for p in (TOP / "registry/proxy").glob("*.py"))
    used = set(re.findall(r"\.(_[a-z]\w*)", source))
    foreign = {n for n in used for owner in NEEDED if aiohttp_private._has(owner, n)}
    own = {"_timer"}

    assert foreign - own <= {name for names in NEEDED.values() for name in names}


def test_without_a_name_no_proxy_starts(monkeypatch) -> None:
    monkeypatch.setitem(NEEDED, web.BaseRequest, ("_renamed",))
    result = run(unused_url(), "proxy", "--listen", "0")
    assert "lacks BaseRequest._renamed" in result.output
