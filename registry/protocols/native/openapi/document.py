"""Builds the OpenAPI 3.1 document from the tables and types of this folder.

msgspec derives the schemas from the types. Only two things are changed, which it cannot
know: null means the same as absent, and unknown fields are ignored.
"""

import http
import re
from collections.abc import Iterable, Iterator
from functools import cache
from types import GenericAlias
from typing import Any

import msgspec
import orjson

from registry.errors import NotCaughtUp
from registry.http.access.rules import KNOWN, OPEN, Rule
from registry.http.guard import TOKEN_HEADER
from registry.protocols.native.messages import report_rules
from registry.protocols.native.openapi import parameters, problems
from registry.protocols.native.openapi.answers import TEMPLATE, Problem, reference
from registry.protocols.native.openapi.bodies import CallReport, CallsReport, Check
from registry.protocols.native.openapi.operations import (
    OPERATIONS,
    POLICY,
    REPORTS,
    Answer,
    Operation,
)
from registry.protocols.native.openapi.parameters import Parameter
from registry.protocols.native.openapi.problems import Problems
from registry.protocols.native.rules import BACKUP, METRICS, RULES
from registry.routing.policies import rules as policy_rules

Schema = dict[str, Any]

ABOUT = """\
Every replica answers every request. In a body, null means the same as a field that is
left out. Unknown fields are ignored, except in a policy; names may differ from ours in
case, `_` and `-`. The content type of a body does not matter. Errors are problem
documents (RFC 9457) with a stable `code`. `retry_safe` says whether the same request
may be sent again without harm. An answer may have `warnings`: sentences about what was
probably wrong with the request. If the answer is no object, they are in the header
`X-Registry-Warning`."""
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
        "description": "Counts before `Authorization`, which a proxy may take",
    },
    "certificate": {"type": "mutualTLS"},
}
_HEADERS = {
    "X-Registry-Index": "The index of this write, or of the last change to the list",
    "ETag": "For `If-None-Match`",
}
_WARNINGS = {
    "warnings": {
        "type": "array",
        "items": {"type": "string"},
        "description": "What was probably wrong with the request",
    }
}
_JSON, _PROBLEM = "application/json", "application/problem+json"


@cache
def text() -> bytes:
    """Return the document as JSON."""
    return orjson.dumps(document())


@cache
def document() -> Schema:
    """Return the document. Callers must not change it."""
    paths: dict[str, Schema] = {}
    for tag, requests in OPERATIONS.items():
        for request, operation in requests.items():
            method, path = request.split()
            described = _operation(method, path, operation)
            paths.setdefault(path, {})[method.lower()] = {"tags": [tag], **described}
    return {
        "openapi": "3.1.0",
        "info": {"title": "service-registry", "version": "1", "description": ABOUT},
        "tags": [{"name": tag} for tag in OPERATIONS],
        "security": [{}, *({name: []} for name in SECURITY)],
        "paths": paths,
        "components": {"schemas": _schemas(), "securitySchemes": SECURITY},
        "x-problems": list(_codes()),
    }


def refused(operation: Operation, method: str, path: str) -> Problems:
    """Return all errors that an operation can answer, each once."""
    access, overload = (
        problems.of_access(method, path),
        problems.of_overload(method, path),
    )
    return tuple(dict.fromkeys((*operation.refused, *access, *overload, *problems.ANY)))


def _operation(method: str, path: str, operation: Operation) -> Schema:
    rule = RULES[f"{method} {path}"]
    in_path = [parameters.PATH[name] for name in re.findall(r"{(\w+)}", path)]
    described: Schema = {
        "operationId": "_".join(re.findall(r"\w+", f"{method.lower()}{path}")),
        "summary": operation.about,
        "description": _needed(rule),
        "parameters": [_parameter(p) for p in (*in_path, *operation.takes)],
    }
    if rule is OPEN:
        described["security"] = []
    if operation.body is not None:
        content = {"schema": _described(operation.body), "example": operation.example}
        kinds = [_JSON]
        if operation.body == REPORTS:
            kinds.append(report_rules.NDJSON)
        described["requestBody"] = {
            "required": operation.is_body_needed,
            "content": dict.fromkeys(kinds, content),
        }
    responses = sorted(_responses(operation, refused(operation, method, path)))
    described["responses"] = dict(responses)
    return described


def _needed(rule: Rule) -> str:
    """Describe what the rule of a path requires."""
    if rule is OPEN:
        return "Needs no token."
    is_any = rule in (KNOWN, METRICS) and not rule.is_by_id
    needed = "any token" if is_any else f"a token with `{rule.right}`"
    text = f"If the registry has tokens, this needs {needed}."
    if rule is BACKUP:
        text += ' While no token has that, `discover = ["*"]` is enough.'
    if rule.is_local:
        text += " Otherwise it is only taken from the replica's own machine."
    return text


def _parameter(parameter: Parameter) -> Schema:
    return {
        "name": parameter.name,
        "in": parameter.where,
        "required": parameter.where == "path",
        "description": parameter.about,
        "schema": parameter.schema,
        **parameter.more,
    }


def _responses(operation: Operation, kinds: Problems) -> Iterator[tuple[str, Schema]]:
    headers = []
    if NotCaughtUp in operation.refused:
        headers.append("X-Registry-Index")
    if parameters.UNCHANGED[0] in operation.takes:
        headers.append("ETag")
        yield "304", {"description": "Not changed since the `ETag` in `If-None-Match`"}
    done: Schema = {
        "description": _phrase(operation.status),
        "content": _content(operation.answer),
    }
    if headers:
        done["headers"] = {
            name: {"description": _HEADERS[name], "schema": {"type": "string"}}
            for name in headers
        }
    yield str(operation.status), done
    for status in sorted({kind.status for kind in kinds} | operation.others.keys()):
        yield str(status), _refusal(status, operation, kinds)


def _refusal(status: int, operation: Operation, kinds: Problems) -> Schema:
    meant = {kind.code: kind.title for kind in kinds if kind.status == status}
    content: Schema = {}
    if status in operation.others:
        content |= _content(operation.others[status])
    if meant:
        one_of = {"properties": {"code": {"enum": list(meant)}}}
        content[_PROBLEM] = {"schema": reference(Problem.__name__) | one_of}
    listed = "\n".join(f"- `{code}`: {title}" for code, title in meant.items())
    return {"description": listed or _phrase(status), "content": content}


def _phrase(status: int) -> str:
    return http.HTTPStatus(status).phrase


def _content(answer: Answer) -> Schema:
    if isinstance(answer, str) and "/" in answer:
        return {answer: {"schema": {} if answer == _JSON else {"type": "string"}}}
    return {_JSON: {"schema": _described(answer)}}


def _described(what: Answer) -> Schema:
    if isinstance(what, tuple):
        return {"anyOf": [_described(one) for one in what]}
    if isinstance(what, GenericAlias):
        return {"type": "array", "items": _described(*what.__args__)}
    return dict(reference(what if isinstance(what, str) else what.__name__))


def _codes() -> Iterator[Schema]:
    """Yield every code that a problem document can have, with its meaning."""
    kinds = dict.fromkeys((*problems.NO_PATH, *problems.OF_PROTOCOLS))
    for requests in OPERATIONS.values():
        for request, operation in requests.items():
            kinds |= dict.fromkeys(refused(operation, *request.split()))
    for kind in sorted(kinds, key=lambda kind: (kind.status, kind.code)):
        yield {
            "code": kind.code,
            "status": kind.status,
            "title": kind.title,
            "retry_safe": kind.retry_safe,
        }


def _types() -> Iterable[type | GenericAlias]:
    """Yield the types that operations use."""
    yield from (Problem, Check, CallReport, CallsReport)
    for requests in OPERATIONS.values():
        for operation in requests.values():
            for named in (operation.answer, operation.body):
                for one in named if isinstance(named, tuple) else (named,):
                    if isinstance(one, type | GenericAlias):
                        yield one


def _answered() -> Iterator[str]:
    """Yield the names of the types that whole answers have."""
    yield Problem.__name__
    for requests in OPERATIONS.values():
        for operation in requests.values():
            for answer in (operation.answer, *operation.others.values()):
                for one in answer if isinstance(answer, tuple) else (answer,):
                    if isinstance(one, type):
                        yield one.__name__


def _schemas() -> dict[str, Schema]:
    _, schemas = msgspec.json.schema_components(
        dict.fromkeys(_types()), ref_template=TEMPLATE
    )
    schemas = {name: _plain(schema) for name, schema in schemas.items()}
    # It is parsed by rules of its own, not by its type.
    schemas["Registration"]["properties"]["check"] = reference(Check.__name__)
    schemas[POLICY] = _policy()
    schemas[REPORTS] = _reports()
    for name in _answered():
        if "properties" in schemas[name]:
            schemas[name]["properties"] |= _WARNINGS
    return dict(sorted(schemas.items()))


def _plain(schema: Any) -> Any:
    """Leave out null as an alternative, and titles that repeat the name."""
    if isinstance(schema, list):
        return [_plain(each) for each in schema]
    if not isinstance(schema, dict):
        return schema
    kept = {
        key: _plain(value)
        for key, value in schema.items()
        if not (
            (key == "title" and isinstance(value, str))
            or (key == "additionalProperties" and value is False)
        )
    }
    if kept.get("default", "") is None:
        del kept["default"]
        others = [one for one in kept.pop("anyOf", ()) if one != {"type": "null"}]
        kept |= others[0] if len(others) == 1 else {"anyOf": others}
    return kept


def _policy() -> Schema:
    """Return the schema of a policy. What is read can be sent back unchanged."""
    answered = {
        "service_name": {"type": "string"},
        "default": {
            "type": "boolean",
            "description": "The service has no policy of its own",
        },
        "position": {
            "type": "integer",
            "minimum": 0,
            "description": "Where it was set. Sent back: 412 if the policy has changed",
        },
        "updated_at": {"type": "string", "format": "date-time"},
        **_WARNINGS,
    }
    schema: Schema = dict(policy_rules.SCHEMA)
    about = "Fields that are left out have their defaults. Unknown fields are refused."
    return {
        "description": about,
        **schema,
        "properties": answered | schema["properties"],
    }


def _reports() -> Schema:
    one = [reference(kind.__name__) for kind in (CallReport, CallsReport)]
    many = {
        "type": "array",
        "items": {"anyOf": one},
        "maxItems": report_rules.MAX_REPORTS,
    }
    listed = {
        "type": "object",
        "properties": {"reports": many},
        "required": ["reports"],
    }
    about = "One report or a list. Each is about one call or about many."
    return {"description": about, "anyOf": [*one, many, listed]}
