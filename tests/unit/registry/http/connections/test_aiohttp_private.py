"""The private names of aiohttp that the fast path needs."""

import ast
import inspect

from aiohttp import web

from registry.http.connections import aiohttp_private
from registry.http.connections.connection import ApiProtocol


def test_the_installed_aiohttp_has_all_names() -> None:
    assert aiohttp_private.missing_names() == []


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

    assert used & inherited - own - {"_loop"} <= set(aiohttp_private.NEEDED)
    assert set(aiohttp_private.NEEDED) <= used | {"_loop"}
