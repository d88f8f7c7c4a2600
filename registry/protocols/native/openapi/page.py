"""Renders the OpenAPI document as an HTML page without scripts. No I/O.

All text is escaped, so the page stays safe even if the document ever contains untrusted
text.
"""

import html
import re
from collections.abc import Iterator, Mapping
from typing import Any

import orjson

from registry.wire.references import named

Schema = Mapping[str, Any]

_HEAD = """\
<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>service-registry: API</title>
<link rel="icon" href="data:,">
<link rel="stylesheet" href="page.css">
</head>
<body>
<header><h1>service-registry: API</h1><a href="./">Services, live</a>
<a href="openapi.json">openapi.json</a></header>
<main class="docs">
"""
_CODE = re.compile(r"`+([^`]+)`+")
_SIZES = (
    ("", "minimum", "maximum"),
    (" characters", "minLength", "maxLength"),
    (" of them", "minItems", "maxItems"),
    (" of them", "minProperties", "maxProperties"),
)
# Bounds of this size or larger are not shown. They only reflect the limits of integer
# types.
_ENDLESS = 2**62


def page(document: Schema) -> str:
    """Render the OpenAPI document as HTML."""
    return "\n".join((_HEAD, *_parts(document), "</main>\n</body>\n</html>\n"))


def _parts(document: Schema) -> Iterator[str]:
    yield f"<p>{_words(document['info']['description'])}</p>"
    for tag in document["tags"]:
        yield f"<h2>{_words(tag['name'])}</h2>"
        for path, methods in document["paths"].items():
            for method, operation in methods.items():
                if tag["name"] in operation["tags"]:
                    yield from _operation(method, path, operation)
    yield "<h2>Types</h2>"
    for name, schema in document["components"]["schemas"].items():
        yield from _folded(f"type-{name}", f"<b>{name}</b>", schema.get("description"))
        yield (
            _table(_fields(schema, ""))
            if "properties" in schema
            else (f"<p>{_kind(schema)}</p>")
        )
        yield "</div></details>"
    yield "<h2>Codes of refusals</h2>"
    yield _table(
        (
            f"<code>{code['code']}</code>",
            str(code["status"]),
            _words(code["title"]),
            "may be sent again" if code["retry_safe"] else "",
        )
        for code in document["x-problems"]
    )


def _operation(method: str, path: str, operation: Schema) -> Iterator[str]:
    title = f'<span class="mark">{method.upper()}</span><b>{html.escape(path)}</b>'
    yield from _folded(operation["operationId"], title, operation["summary"])
    yield f"<p>{_words(operation['description'])}</p>"
    if operation["parameters"]:
        yield _table(
            (
                f"<code>{html.escape(p['name'])}</code>",
                html.escape(p["in"]),
                _kind(p["schema"]),
                _words(p["description"]),
            )
            for p in operation["parameters"]
        )
    body = operation.get("requestBody")
    if body is not None:
        content = next(iter(body["content"].values()))
        example = html.escape(_json(content["example"]))
        needed = "" if body["required"] else " (may be left out)"
        yield f"<p>Body{needed}: {_kind(content['schema'])}</p>"
        yield f"<pre>{example}</pre>"
    yield _table(
        (
            f"<b>{status}</b>",
            ", ".join(
                _kind(content["schema"]) or html.escape(kind)
                for kind, content in answer.get("content", {}).items()
            ),
            _words(answer["description"]).replace("\n", "<br>"),
        )
        for status, answer in operation["responses"].items()
    )
    yield "</div></details>"


def _folded(anchor: str, title: str, about: str | None) -> Iterator[str]:
    why = f'<span class="why">{_words(about or "")}</span>'
    yield f"<details><summary>{title}{why}</summary>"
    # A browser expands the <details> that contains a hyperlink's target, but not a
    # <details> that is the target itself.
    yield f'<div class="findings" id="{html.escape(anchor)}">'


def _table(rows: Iterator[tuple[str, ...]]) -> str:
    lines = ("".join(f"<td>{cell}</td>" for cell in row) for row in rows)
    return f"<table>{''.join(f'<tr>{line}</tr>' for line in lines)}</table>"


def _fields(schema: Schema, prefix: str) -> Iterator[tuple[str, ...]]:
    """Yield a row for each field, also for fields of nested objects."""
    for name, field in schema["properties"].items():
        path = f"{prefix}{name}"
        needed = "Required. " if name in schema.get("required", ()) else ""
        about = _words(needed + field.get("description", ""))
        yield f"<code>{html.escape(path)}</code>", _kind(field), about
        inner = field.get("items", field)
        if "properties" in inner:
            yield from _fields(
                inner, f"{path}[]." if inner is not field else f"{path}."
            )


def _kind(schema: Schema) -> str:
    """Describe a value in a few words."""
    name = named(schema)
    if name:
        return f'<a href="#type-{name}">{name}</a>'
    if "anyOf" in schema:
        return " or ".join(map(_kind, schema["anyOf"]))
    if "enum" in schema:
        return ", ".join(
            f"<code>{html.escape(e or '(empty)')}</code>" for e in schema["enum"]
        )
    kind = schema.get("type", "")
    described = kind if isinstance(kind, str) else " or ".join(kind)
    if described == "array":
        described = f"list of {_kind(schema['items'])}"
    elif isinstance(schema.get("additionalProperties"), Mapping):
        described = f"object of {_kind(schema['additionalProperties'])}"
    return ", ".join((described, *map(_words, _bounds(schema))))


def _bounds(schema: Schema) -> Iterator[str]:
    """Yield the bounds of a value."""
    for of, min_key, max_key in _SIZES:
        low, high = schema.get(min_key), schema.get(max_key)
        if low is not None and high is not None and abs(low) < high < _ENDLESS:
            yield f"{low:g} to {high:.10g}{of}"
        elif low and abs(low) < _ENDLESS:
            yield f"at least {low:g}{of}"
        elif high is not None and high < _ENDLESS:
            yield f"at most {high:.10g}{of}"
    if "pattern" in schema:
        yield f"`{schema['pattern']}`"
    if "default" in schema:
        yield f"default `{_json(schema['default'])}`"


def _json(value: object) -> str:
    return orjson.dumps(value).decode()


def _words(text: str) -> str:
    """Escape a text, and show what is in backticks as code."""
    return _CODE.sub(r"<code>\1</code>", html.escape(text))
