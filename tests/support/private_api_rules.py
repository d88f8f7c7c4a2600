"""The rule that keeps the internals of aiohttp, asyncio and uvloop in two folders."""

import ast
import pkgutil
import re
import sys
from collections.abc import Iterator
from functools import cache
from inspect import isfunction

from tests.support.import_rules import Module, imports, under

HOMES = ("registry/support/private_apis/", "registry/client/private_apis/")
LIBRARIES = ("aiohttp", "asyncio", "uvloop")
UNDOCUMENTED = (
    "aiohttp.base_protocol",
    "aiohttp.client_proto",
    "aiohttp.helpers",
    "aiohttp.http_parser",
    "aiohttp.http_writer",
    "aiohttp.streams",
    "aiohttp.web_protocol",
    "asyncio.base_events",
    "asyncio.events",
    "asyncio.sslproto",
    "uvloop.loop",
)
# The product gets objects of these classes from the libraries.
HANDED_OUT = (
    "aiohttp.ClientRequest",
    "aiohttp.ClientResponse",
    "aiohttp.ClientSession",
    "aiohttp.StreamReader",
    "aiohttp.TCPConnector",
    "aiohttp.client_proto.ResponseHandler",
    "aiohttp.web.Request",
    "aiohttp.web.RequestHandler",
    "aiohttp.web.Response",
    "asyncio.Future",
    "asyncio.SelectorEventLoop",
)
_PRIVATE = re.compile(r"_[a-z]\w*").fullmatch


def private_apis_have_two_homes(module: Module) -> list[str]:
    """No other file imports, inherits or reaches for a private name of a library."""
    if not module.within(("registry/", "cluster/")) or module.within(HOMES):
        return []
    tree, names = module.tree, imports(module)
    attributes = [n for n in ast.walk(tree) if isinstance(n, ast.Attribute)]
    wrong = {
        name
        for name in (*names, *map(ast.unparse, attributes))
        if under(name, UNDOCUMENTED)
        or (under(name, LIBRARIES) and _PRIVATE(name.rpartition(".")[2]))
    }
    own = {node.attr for node in attributes if _is_of_self(node)}
    foreign = set().union(*(private_names(pkgutil.resolve_name(n)) for n in HANDED_OUT))
    wrong |= {node.attr for node in attributes} & foreign - own
    wrong.update(*(used for _, used in inherited_names(module)))
    return [f"{module.path} must not use {n}; see private_apis/" for n in sorted(wrong)]


def inherited_names(module: Module) -> Iterator[tuple[type, set[str]]]:
    """Yield each base class of a library, and the private names used of it."""
    by_last_part = {name.rpartition(".")[2]: name for name in imports(module)}
    for node in ast.walk(module.tree):
        for base in node.bases if isinstance(node, ast.ClassDef) else ():
            first, dot, rest = ast.unparse(base).partition("[")[0].partition(".")
            name = by_last_part.get(first, "") + dot + rest
            if under(name, (*LIBRARIES, "registry.support.private_apis")):
                owner = pkgutil.resolve_name(name)
                used = set(map(_name_in, ast.walk(node)))
                yield owner, used & private_names(owner)


@cache
def private_names(owner: type) -> set[str]:
    """Return what the libraries' classes among its bases have, or set at the start."""
    names = set()
    for one in owner.__mro__:
        if under(one.__module__.lstrip("_"), LIBRARIES):
            names.update(vars(one))
            if isfunction(constructor := vars(one).get("__init__")):
                names.update(constructor.__code__.co_names)
    return set(filter(_PRIVATE, names)) - set(vars(sys))  # Constructors call sys.


def _name_in(node: ast.AST) -> object:
    """Return an attribute of ``self``, a text for ``getattr``, or a method's name."""
    if isinstance(node, ast.Constant):
        return node.value
    return node.attr if _is_of_self(node) else getattr(node, "name", "")


def _is_of_self(node: ast.AST) -> bool:
    return isinstance(node, ast.Attribute) and ast.unparse(node.value) == "self"


RULES = (private_apis_have_two_homes,)
