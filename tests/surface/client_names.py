"""The client library: `registry.client` and its integrations."""

import importlib
import inspect
import re
import typing
from collections.abc import Iterator
from contextlib import suppress
from enum import Enum
from typing import Any

from registry import client
from tests.surface.names import REQUIRED, Names

INTEGRATIONS = "registry.client.integrations"
MODULES = (
    "registry.client",
    f"{INTEGRATIONS}.aiohttp",
    f"{INTEGRATIONS}.django",
    f"{INTEGRATIONS}.gunicorn",
    f"{INTEGRATIONS}.httpx",
    f"{INTEGRATIONS}.requests",
    f"{INTEGRATIONS}.starlette",
)
# Users get these from the client library; its constructors of them may change.
RECEIVED = {"BlockingView", "Kept", "Lock", "Registered", "View"}
# Other modules of the library use these; users are not told of them.
INTERNAL = {
    "Lock.lose",
    "Lock.not_renewed",
    "Lock.renewed",
    "Registry.found",
    "View.await_hand_over",
    "View.choose",
    "View.count_left",
    "View.release_policy",
    "View.update",
}


def client_names() -> Names:
    """Return classes, functions and parameters of `registry.client`."""
    names: Names = {}
    for module_name in MODULES:
        module = importlib.import_module(module_name)
        for name, value in inspect.getmembers(module):
            is_own = getattr(value, "__module__", "") == module_name
            if name in getattr(module, "__all__", ()) or (
                is_own and not name.startswith("_")
            ):
                describe = _class if isinstance(value, type) else _function
                names |= describe(f"{module_name}.{name}", value)
    return names


def _class(name: str, kind: type) -> Iterator[tuple[str, str]]:
    bases = [one.__name__ for one in kind.__mro__[1:] if hasattr(client, one.__name__)]
    yield name, "; ".join(["class", *bases])
    if issubclass(kind, Enum):
        yield from ((f"{name}.{one.name}", repr(one.value)) for one in kind)
        return
    with suppress(ValueError):  # an error that adds nothing to its base
        if kind.__name__ not in RECEIVED:
            yield from _parameters(name, inspect.signature(kind))
    for member in dir(kind):
        value = inspect.getattr_static(kind, member)
        is_own = not member.startswith("_") and not hasattr(Exception, member)
        if not is_own or f"{kind.__name__}.{member}" in INTERNAL:
            continue
        if isinstance(value, property):
            assert value.fget is not None
            returned = inspect.signature(value.fget).return_annotation
            yield f"{name}.{member}", f"property; {_type(returned)}"
        elif inspect.ismemberdescriptor(value):
            continue  # a field, which is a parameter of the class as well
        elif hasattr(value, "__get__"):
            method = getattr(kind, member)
            if not callable(method):  # as those of Registry: only on an instance
                method = value.__get__(kind.__new__(kind), kind)
            yield from _function(f"{name}.{member}", method)
        else:
            yield f"{name}.{member}", f"attribute; {value!r}"


def _function(name: str, function: Any) -> Iterator[tuple[str, str]]:
    signature = inspect.signature(function)
    kind = "async function" if inspect.iscoroutinefunction(function) else "function"
    yield name, f"{kind}; returns {_type(signature.return_annotation)}"
    yield from _parameters(name, signature)


def _parameters(name: str, signature: inspect.Signature) -> Iterator[tuple[str, str]]:
    every = signature.parameters.values()
    shown = [one for one in every if one.name not in ("self", "_scheme")]
    for position, one in enumerate(shown):
        if typing.get_origin(one.annotation) is typing.Unpack:
            (fields,) = typing.get_args(one.annotation)
            for field, kind in typing.get_type_hints(fields).items():
                yield f"{name} {field}", _type(kind)
            continue
        said = _type(one.annotation)
        if one.kind is one.POSITIONAL_OR_KEYWORD:
            said += f"; position {position}"
        if one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD):
            said += "; any number"
        elif one.default is one.empty:
            said += REQUIRED
        else:
            said += f"; default {one.default!r}"
        yield f"{name} {one.name}", said


def _type(annotation: object) -> str:
    """Return a type without the modules that it comes from, as those may change."""
    said: str = (
        annotation
        if isinstance(annotation, str)
        else inspect.formatannotation(annotation)
    )
    return re.sub(r"(?:[A-Za-z_]\w*\.)+", "", said)
