"""The HTTP interface: routes, fields, error codes and metrics."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from bench.launchers.replica import TOP
from tests.surface.names import ALWAYS, REQUIRED, Names, one_of

BOUNDS = {
    "exclusiveMaximum", "exclusiveMinimum", "maxItems", "maxLength", "maxProperties",
    "maximum", "minItems", "minLength", "minimum", "pattern",
}  # fmt: skip
# The generated table of metrics: a scrape shows a label only once it has a value.
METRICS_PAGES = ("docs/reference/metrics.md", "deploy/METRICS.md")


def error_names(document: Mapping[str, Any]) -> Names:
    """Return the stable codes of problem documents."""
    return {
        problem["code"]: f"status {problem['status']}"
        + ("; safe to retry" if problem["retry_safe"] else "")
        for problem in document["x-problems"]
    }


def http_names(document: Mapping[str, Any]) -> Names:
    """Return routes, parameters, and the fields of requests and answers.

    Fields are listed by route: the names of schemas are not seen on the wire.
    """
    schemas = document["components"]["schemas"]
    asked, told = _Fields(schemas, REQUIRED), _Fields(schemas, ALWAYS)
    names = told.of("problem", {"$ref": "#/components/schemas/Problem"})
    for path, operations in document["paths"].items():
        for method, operation in operations.items():
            route = f"{method.upper()} {path}"
            names[route] = "route"
            for parameter in operation["parameters"]:
                where = f"{route} {parameter['in']}.{parameter['name']}"
                note = REQUIRED if parameter["required"] else ""
                names |= asked.of(where, parameter["schema"], note)
            if body := operation.get("requestBody"):
                note = f"; {' or '.join(body['content'])}"
                note += REQUIRED if body["required"] else ""
                schema = body["content"]["application/json"]["schema"]
                names |= asked.of(f"{route} body", schema, note)
            for status, answer in operation["responses"].items():
                for kind, content in answer.get("content", {}).items():
                    if kind != "application/problem+json":
                        where = f"{route} {status}"
                        names |= told.of(where, content["schema"], f"; {kind}")
                for header in answer.get("headers", ()):
                    names[f"{route} {status} header.{header}"] = "string"
    return names


class _Fields:
    """Takes the schemas of bodies apart, down to single fields."""

    def __init__(self, schemas: Mapping[str, Any], required: str) -> None:
        """``required``: what to say of fields that are never left out."""
        self._schemas = schemas
        self._required = required

    def of(self, name: str, schema: Mapping[str, Any], note: str = "") -> Names:
        """Return the type under ``name``, and each field in it as ``name.field``."""
        kinds: list[str] = []
        inside: Names = {}
        for one in self._variants(schema):
            kind, fields = self._kind(name, one)
            kinds.append(kind)
            inside |= fields
        if "default" in schema:
            note += f"; default {json.dumps(schema['default'])}"
        return {name: " or ".join(kinds) + note, **inside}

    def _variants(self, schema: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
        if "$ref" in schema:
            schema = self._schemas[schema["$ref"].rpartition("/")[2]]
        if "anyOf" not in schema:
            yield schema
        for one in schema.get("anyOf", ()):
            yield from self._variants(one)

    def _kind(self, name: str, schema: Mapping[str, Any]) -> tuple[str, Names]:
        if "enum" in schema:
            return one_of(schema["enum"]), {}
        kind = schema.get("type", "any")
        kind = kind if isinstance(kind, str) else " or ".join(kind)
        bounds = [f" {key}={schema[key]}" for key in sorted(schema.keys() & BOUNDS)]
        names: Names = {}
        required = schema.get("required", ())
        for field, inner in schema.get("properties", {}).items():
            note = self._required if field in required else ""
            names |= self.of(f"{name}.{field}", inner, note)
        values = schema.get("items", schema.get("additionalProperties"))
        if isinstance(values, dict):
            inner_name = f"{name}[]"
            inner_names = self.of(inner_name, values)
            kind += f" of {inner_names.pop(inner_name)}"
            names |= inner_names
        return kind + "".join(bounds), names


def metric_names() -> Names:
    """Return the metrics of the generated page, with types and labels."""
    page = next(path for name in METRICS_PAGES if (path := TOP / name).exists())
    rows = re.findall(r"^\| `(\w+)` \| (\w+) \| ([^|]*) \|", page.read_text(), re.M)
    return {
        name: labelled(kind, re.findall("[a-z_]+", labels))
        for name, kind, labels in rows
    }


def labelled(kind: str, labels: Iterable[str]) -> str:
    """Describe a metric."""
    return f"{kind}; labels {' '.join(sorted(labels)) or 'none'}"
