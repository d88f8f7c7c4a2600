"""Writes the table of methods and defaults in docs/reference/python-library.md.

Run `python -m docs.generators.library_table` after you change a signature.
"""

import inspect
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, get_args

import msgspec

from registry.client import AsyncRegistry, Registered, View
from registry.client.integrations import gunicorn, starlette
from registry.client.integrations.requests import ServiceSession
from registry.client.picking.picks import BY_POLICY
from registry.client.presence.claim import Claim, Details
from registry.client.presence.registrations import TTL_S

PAGE = Path(__file__).parents[1] / "reference/python-library.md"
_TABLE = re.compile(r"(?<=library_table` -->\n).*(?=<!-- /library_table)", re.DOTALL)

# A TypedDict has no defaults, so these come from the code that fills them in.
_DEFAULTS = {
    field.name: field.default
    for field in msgspec.structs.fields(Claim)
    if field.default is not msgspec.NODEFAULT
}

Function = Callable[..., Any]


def _methods(owner: str, kind: type) -> Iterator[tuple[str, Function]]:
    for name, member in vars(kind).items():
        if inspect.isfunction(member) and not name.startswith("_"):
            yield f"{owner}.{name}", member


def _functions() -> Iterator[tuple[str, Function]]:
    yield "AsyncRegistry", AsyncRegistry.__init__
    yield from _methods("registry", AsyncRegistry)
    yield from _methods("me", Registered)
    yield "view.pick", View.pick
    yield "ServiceSession", ServiceSession.__init__
    yield "gunicorn.registered", gunicorn.registered
    yield "starlette.registered", starlette.registered


def _option(name: str, default: object) -> str:
    if not default or default is BY_POLICY:
        return f"`{name}`"
    return (
        f"`{name}={default:g}`" if type(default) is float else f"`{name}={default!r}`"
    )


def _row(name: str, function: Function) -> str:
    required, options = [], []
    for parameter in inspect.signature(function).parameters.values():
        if parameter.kind is parameter.VAR_KEYWORD:
            (fields,) = get_args(parameter.annotation)
            if fields is Details and name != "registry.register":
                # Only a registration that the library keeps has a lease of its own.
                options += [_option("ttl_s", TTL_S), "all options of `register`"]
            else:
                options += [
                    _option(n, _DEFAULTS.get(n)) for n in fields.__annotations__
                ]
        elif parameter.default is not parameter.empty:
            options.append(_option(parameter.name, parameter.default))
        elif parameter.kind is parameter.KEYWORD_ONLY:
            required.append(f"{parameter.name}=…")
        elif parameter.name != "self":
            required.append(parameter.name)
    return f"| `{name}({', '.join(required)})` | {', '.join(options)} |"


def current_page() -> str:
    """Return the page with the table that today's signatures give."""
    rows = [_row(name, function) for name, function in _functions()]
    table = "\n".join(["", "| call | options |", "| --- | --- |", *rows, "", ""])
    text, count = _TABLE.subn(lambda _: table, PAGE.read_text())
    assert count == 1, "the page has lost the comments around its table"
    return text


if __name__ == "__main__":
    PAGE.write_text(current_page())
