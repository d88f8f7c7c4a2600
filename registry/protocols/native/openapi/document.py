"""Builds the OpenAPI 3.1 document from the declarations of the endpoints.

Bodies and parameters declare their own schemas. msgspec derives the schemas of
responses from their types.
"""

import http
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from types import GenericAlias
from typing import Any

import msgspec

from registry.errors import NotCaughtUp
from registry.http.access.rules import KNOWN, OPEN, Rule
from registry.http.guard import TOKEN_HEADER
from registry.protocols.native import problems
from registry.protocols.native.endpoints import POLICY, Content, Endpoint
from registry.protocols.native.messages import options, report_rules
from registry.protocols.native.messages.parameters import (
    PATH,
    PATH_OF_READS,
    Header,
    InPath,
    Option,
)
from registry.protocols.native.problems import Problems
from registry.protocols.native.rules import BACKUP, METRICS
from registry.routing.policies import rules as policy_rules
from registry.state.catalog import limits
from registry.wire.fields import Field, any_text
from registry.wire.instances import Service
from registry.wire.policies import PolicyHeader
from registry.wire.problems import Problem
from registry.wire.references import TEMPLATE, reference
from registry.wire.states import HealthCounts

Schema = dict[str, Any]

ABOUT = """\
Every replica answers every request. In a body, null means the same as a field that is
left out. Unknown fields are ignored, except in a policy and in a request for a lock.
Names may differ in case, `_` and `-`. The content type of a body does not matter.
Errors are problem documents (RFC 9457) with a stable `code`. `retry_safe` says whether
the same request may be sent again without harm. An answer may have `warnings` about
likely mistakes in the request. If the answer is not an object, the warnings are in the
header `X-Registry-Warning`."""
SECURITY = {
    "token": {"type": "http", "scheme": "bearer"},
    "password": {
        "type": "http",
        "scheme": "basic",
        "description": "For browsers: the token as the password, with any user name",
    },
    "header": {
        "type": "apiKey",
        "in": "header",
        "name": TOKEN_HEADER,
        "description": "Takes precedence over `Authorization`, which a proxy may use",
    },
    "certificate": {"type": "mutualTLS"},
}
_HEADERS = {
    "X-Registry-Index": "The index of this write, or of the last change to the list",
    "X-Registry-Policy": "The position of the policy, if callers have one to follow",
    "X-Registry-Hidden": "`1`: a filter may find instances that the plain list lacks",
    "X-Registry-Defaults": "The strategy and the breaker's mode, if a policy has none",
    "X-Registry-Changed": "`false`: there was no policy to remove",
    "X-Registry-Datacenter": "The datacenter of these instances, if they are remote",
    "X-Registry-Link-Age-Ms": "How old the copies may be, if a link is not current",
    "X-Registry-Partial": "`true`: only services that the token may discover are here",
    "ETag": "For `If-None-Match`",
}
_WARNINGS = {
    "warnings": {
        "type": "array",
        "items": {"type": "string"},
        "description": "What was probably wrong with the request",
    }
}
_PLACES: dict[type, str] = {Option: "query", Header: "header", InPath: "path"}
_JSON, _PROBLEM = "application/json", "application/problem+json"


def document(subjects: Mapping[str, Sequence[Endpoint]]) -> Schema:
    """Return the OpenAPI document. ``subjects`` has the endpoints by heading."""
    paths: dict[str, Schema] = {}
    for tag, group in subjects.items():
        for endpoint in group:
            method, path = endpoint.operation.split()
            described = _operation(method, path, endpoint)
            paths.setdefault(path, {})[method.lower()] = {"tags": [tag], **described}
    endpoints = [endpoint for group in subjects.values() for endpoint in group]
    schemas = _schemas(endpoints)
    paths = _with_references(paths, schemas)
    return {
        "openapi": "3.1.0",
        "info": {"title": "service-registry", "version": "1", "description": ABOUT},
        "tags": [{"name": tag} for tag in subjects],
        "security": [{}, *({name: []} for name in SECURITY)],
        "paths": paths,
        "components": {
            "schemas": dict(sorted(schemas.items())),
            "securitySchemes": SECURITY,
        },
        "x-problems": list(_codes(endpoints)),
    }


def _refused(endpoint: Endpoint) -> Problems:
    """Return all errors that an endpoint can return, each once."""
    kinds = (
        *endpoint.refused,
        *problems.of_path(endpoint.operation),
        *problems.of_access(endpoint.operation, endpoint.rule),
        *problems.of_overload(endpoint.priority),
        *problems.ANY,
    )
    return tuple(dict.fromkeys(kinds))


def _operation(method: str, path: str, endpoint: Endpoint) -> Schema:
    rule = endpoint.rule
    rows = PATH_OF_READS if method == "GET" else PATH
    in_path = [rows[name] for name in re.findall(r"{(\w+)}", path)]
    described: Schema = {
        "operationId": "_".join(re.findall(r"\w+", f"{method.lower()}{path}")),
        "summary": endpoint.about,
        "description": _needed(rule),
        "parameters": [_parameter(p) for p in (*in_path, *endpoint.takes)],
    }
    if rule is OPEN:
        described["security"] = []
    if endpoint.body is not None:
        content = {"schema": _described(endpoint.body), "example": endpoint.example}
        kinds = [_JSON]
        if endpoint.body is report_rules.SCHEMA:
            kinds.append(report_rules.NDJSON)
        described["requestBody"] = {
            "required": endpoint.is_body_needed,
            "content": dict.fromkeys(kinds, content),
        }
    responses = sorted(_responses(endpoint, _refused(endpoint)))
    described["responses"] = dict(responses)
    return described


def _needed(rule: Rule) -> str:
    """Describe what the rule of a path requires."""
    if rule is OPEN:
        return "Needs no token."
    is_any = rule in (KNOWN, METRICS) and not rule.is_by_id
    needed = "any token" if is_any else f"a token with `{rule.permission}`"
    text = f"If the registry has tokens, this needs {needed}."
    if rule.permission is BACKUP.permission:
        text += ' While no token has that, `discover = ["*"]` is enough.'
    if rule.is_local:
        text += " Without tokens it is only accepted from the replica's own machine."
    return text


def _parameter(row: Field[Any]) -> Schema:
    described = {
        "name": row.name,
        "in": _PLACES[type(row)],
        "required": row.is_required or isinstance(row, InPath),
        "description": row.about,
        "schema": row.kind.schema,
    }
    if isinstance(row, Option) and row.is_prefix:
        names = f"^{row.name}[.].{{1,{limits.MAX_METADATA_KEY_LENGTH}}}$"
        value = any_text(limits.MAX_METADATA_STRING_LENGTH).schema
        schema = {
            "type": "object",
            "patternProperties": {names: value},
            "additionalProperties": False,
            "maxProperties": row.kind.schema["maxProperties"],
        }
        described |= {"schema": schema, "style": "form", "explode": True}
    return described


def _responses(endpoint: Endpoint, kinds: Problems) -> Iterator[tuple[str, Schema]]:
    headers = list(endpoint.headers)
    if NotCaughtUp in endpoint.refused:
        headers.append("X-Registry-Index")
    if endpoint.answer is Service:
        headers += "X-Registry-Policy", "X-Registry-Hidden", "X-Registry-Defaults"
    if options.PERMITTED in endpoint.takes:
        headers.append("X-Registry-Partial")
    if options.UNCHANGED in endpoint.takes:
        headers.append("ETag")
        yield "304", {"description": "Not changed since the `ETag` in `If-None-Match`"}
    done: Schema = {
        "description": _phrase(endpoint.status),
        "content": _content(endpoint.answer),
    }
    if headers:
        done["headers"] = {
            name: {"description": _HEADERS[name], "schema": {"type": "string"}}
            for name in headers
        }
    yield str(endpoint.status), done
    for status in sorted({kind.status for kind in kinds} | endpoint.others.keys()):
        yield str(status), _refusal(status, endpoint, kinds)


def _refusal(status: int, endpoint: Endpoint, kinds: Problems) -> Schema:
    meant = {kind.code: kind.title for kind in kinds if kind.status == status}
    content: Schema = {}
    if status in endpoint.others:
        content |= _content(endpoint.others[status])
    if meant:
        one_of = {"properties": {"code": {"enum": list(meant)}}}
        content[_PROBLEM] = {"schema": reference(Problem.__name__) | one_of}
    listed = "\n".join(f"- `{code}`: {title}" for code, title in meant.items())
    return {"description": listed or _phrase(status), "content": content}


def _phrase(status: int) -> str:
    return http.HTTPStatus(status).phrase


def _content(answer: Content) -> Schema:
    if isinstance(answer, str) and "/" in answer:
        return {answer: {"schema": {} if answer == _JSON else {"type": "string"}}}
    return {_JSON: {"schema": _described(answer)}}


def _described(what: Content | Mapping[str, Any]) -> Schema:
    if isinstance(what, Mapping):
        return dict(what)
    if isinstance(what, tuple):
        return {"anyOf": [_described(one) for one in what]}
    if isinstance(what, GenericAlias):
        return {"type": "array", "items": _described(*what.__args__)}
    return dict(reference(what if isinstance(what, str) else what.__name__))


def _codes(endpoints: Iterable[Endpoint]) -> Iterator[Schema]:
    """Yield every code that a problem document can have, with its meaning."""
    kinds = dict.fromkeys((*problems.NO_PATH, *problems.OF_PROTOCOLS))
    for endpoint in endpoints:
        kinds |= dict.fromkeys(_refused(endpoint))
    for kind in sorted(kinds, key=lambda kind: (kind.status, kind.code)):
        yield {
            "code": kind.code,
            "status": kind.status,
            "title": kind.title,
            "retry_safe": kind.retry_safe,
        }


def _answered(endpoints: Iterable[Endpoint]) -> Iterator[type | GenericAlias]:
    """Yield the top-level types of all responses."""
    yield Problem
    for endpoint in endpoints:
        for answer in (endpoint.answer, *endpoint.others.values()):
            if not isinstance(answer, str):
                yield from answer if isinstance(answer, tuple) else (answer,)


def _schemas(endpoints: Iterable[Endpoint]) -> dict[str, Schema]:
    """Return the schemas of responses, by name."""
    types = dict.fromkeys(_answered(endpoints))
    _, schemas = msgspec.json.schema_components(
        [*types, HealthCounts], ref_template=TEMPLATE
    )
    # Our commands decode `counts` as a plain mapping. Give it a specific schema for
    # generated clients.
    schemas["HealthList"]["properties"]["counts"] = reference(HealthCounts.__name__)
    for schema in schemas.values():
        del schema["title"]  # The title only repeats the schema's name.
    for answer in types:
        if isinstance(answer, type):
            schemas[answer.__name__]["properties"] |= _WARNINGS
    return schemas | {POLICY: _policy()}


def _with_references(part: Any, schemas: dict[str, Schema]) -> Any:
    """Move each schema with a title into ``schemas``, and refer to it there."""
    if isinstance(part, list):
        return [_with_references(each, schemas) for each in part]
    if not isinstance(part, dict):
        return part
    copy = {key: _with_references(value, schemas) for key, value in part.items()}
    if not isinstance(copy.get("title"), str):
        return copy
    name = copy.pop("title")
    schemas[name] = copy
    return reference(name)


def _policy() -> Schema:
    """Return the schema of a policy, which is the same for requests and responses."""
    header = msgspec.json.schema(PolicyHeader)["$defs"][PolicyHeader.__name__]
    schema: Schema = dict(policy_rules.SCHEMA)
    about = "Fields that are left out have their defaults. Unknown fields are refused."
    return {
        "description": about,
        **schema,
        "properties": header["properties"] | _WARNINGS | schema["properties"],
    }
