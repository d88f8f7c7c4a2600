"""Converts a Policy to its JSON document.

This is the reverse of `rules`, which reads a policy from such a document.
"""

from enum import StrEnum

import msgspec

from registry.state.catalog.policies.policy import DEFAULT, Policy

Document = dict[str, object]

# The defaults of the policy fields that were added after version 0.5.0.
_NEWER: Document = {
    "breaker": {"compare": True},
    "timeout_ms": 0,
    "explicit": [],
    "may_wait_ms": 0,
}


def full(policy: Policy) -> Document:
    """Return the document of a policy, with all defaults.

    Empty fields of routes are left out, as they mean no condition. Fields added after
    version 0.5.0 are left out while they have their defaults, as an older replica would
    refuse them.
    """
    document = _fields_of(policy)
    document["routes"] = [_without_empty(_fields_of(route)) for route in policy.routes]
    return difference(document, _NEWER)


def differing(document: Document) -> Document:
    """Return the fields of a policy that differ from the defaults."""
    return difference(document, _fields_of(DEFAULT))


def difference(document: Document, usual: Document) -> Document:
    """Return the fields of ``document`` that are different or missing in ``usual``."""
    differing: Document = {}
    for name, value in document.items():
        other = usual.get(name)
        if isinstance(value, dict) and isinstance(other, dict):
            value, other = difference(value, other), {}
        if name not in usual or value != other:
            differing[name] = value
    return differing


def _fields_of(struct: msgspec.Struct) -> Document:
    return {name: _plain(getattr(struct, name)) for name in struct.__struct_fields__}


def _plain(value: object) -> object:
    if isinstance(value, msgspec.Struct):
        return _fields_of(value)
    if isinstance(value, StrEnum):
        return value.value
    if isinstance(value, tuple):
        return [_plain(item) for item in value]
    return dict(value) if isinstance(value, dict) else value


def _without_empty(fields: Document) -> Document:
    kept: Document = {}
    for name, value in fields.items():
        match name, value:
            case "subset", dict():
                # A subset without conditions stays: it means all instances.
                kept[name] = _without_empty(value)
            case "split", list():
                shares = [_without_empty(s) for s in value if isinstance(s, dict)]
                kept |= {name: shares} if shares else {}
            case "match" | "metadata" | "tags" | "version" | "zone" | "subset", _:
                kept |= {name: value} if value else {}
            case _:
                kept[name] = value
    return kept
