"""Describes real answers, for protocols that have no OpenAPI document."""

import gzip
import json
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager
from http.client import HTTPConnection, HTTPResponse
from typing import Any
from urllib.parse import urlsplit
from xml.etree import ElementTree

from bench.launchers.http import TIMEOUT_S
from tests.surface.names import ALWAYS, Names, one_of

JSON_TYPES = {
    bool: "boolean", dict: "object", float: "number", int: "integer",
    list: "array", str: "string", type(None): "null",
}  # fmt: skip
# The HTTP server chooses these.
TRANSPORT_HEADERS = {
    "connection", "content-length", "date", "server", "transfer-encoding",
}  # fmt: skip
# The values of these headers are recorded; other headers have only their type.
FIXED_HEADERS = {
    "cache-control", "content-encoding", "content-type", "vary", "x-accel-buffering",
    "x-registry-code",
}  # fmt: skip


@contextmanager
def requested(
    url: str, line: str, body: object = None, headers: Mapping[str, str] | None = None
) -> Iterator[HTTPResponse]:
    """Send a request, such as ``GET /events``; return the unread answer."""
    method, path = line.split()
    sent = None if body is None else json.dumps(body)
    with closing(HTTPConnection(urlsplit(url).netloc, timeout=TIMEOUT_S)) as connection:
        connection.request(method, path, sent, dict(headers or {}))
        with connection.getresponse() as answer:
            yield answer


def head_names(name: str, answer: HTTPResponse) -> Names:
    """Return the status and the headers of an answer."""
    names = {f"{name} status": str(answer.status)}
    for header, value in answer.getheaders():
        if (key := header.lower()) not in TRANSPORT_HEADERS:
            said = value if key in FIXED_HEADERS else _text_type(value)
            names[f"{name} header.{key}"] = said
    return names


def document_of(answer: HTTPResponse) -> Any:
    """Read a body as JSON's values, which also stand for XML. None: it is empty."""
    body = answer.read()
    if answer.headers["Content-Encoding"] == "gzip":
        body = gzip.decompress(body)
    kind = answer.headers.get_content_subtype()
    if body and kind == "json":
        return json.loads(body)
    if body and kind == "xml":
        root = ElementTree.fromstring(body)
        return {root.tag: _element(root)}
    return body.decode() or None


def field_names(
    name: str, values: Sequence[Any], choices: Collection[str] = ()
) -> Names:
    """Return the types of ``values`` under ``name``, and those of all fields in them.

    ``choices`` are the fields whose texts programs compare, so these are recorded, too.
    """
    kinds = {JSON_TYPES[type(value)] for value in values}
    is_choice = name.rpartition(".")[2] in choices and kinds == {"string"}
    names = {name: one_of(set(values)) if is_choice else " or ".join(sorted(kinds))}
    items = [item for value in values if isinstance(value, list) for item in value]
    if items:
        names |= field_names(f"{name}[]", items, choices)
    objects = [value for value in values if isinstance(value, dict)]
    for field in {field for one in objects for field in one}:
        found = [one[field] for one in objects if field in one]
        names |= field_names(f"{name}.{field}", found, choices)
        if len(found) == len(objects):
            names[f"{name}.{field}"] += ALWAYS
    return names


def _element(element: ElementTree.Element) -> object:
    """Return attributes as ``@name``, and the text beside them as ``$``."""
    text = element.text or ""
    content = int(text) if _text_type(text) == "integer" else text
    if not element.attrib and len(element) == 0:
        return content
    children = defaultdict(list)
    for child in element:
        children[child.tag].append(_element(child))
    return {
        **{f"@{key}": value for key, value in element.attrib.items()},
        **({"$": content} if text else {}),
        # Eureka repeats only these two elements.
        **{
            tag: found if tag in ("application", "instance") else found[0]
            for tag, found in children.items()
        },
    }


def _text_type(text: str) -> str:
    if text in ("true", "false"):
        return "boolean"
    return "integer" if text.removeprefix("-").isdigit() else "string"
