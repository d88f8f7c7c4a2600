"""Validators (``Kind``) for the lists and objects of a policy document.

Other request bodies are refused at their first mistake. These validators keep checking,
so that an author can correct all mistakes at once. They add each mistake to a list,
which they get as the last argument of ``check``.
"""

from collections.abc import Callable, Iterable
from dataclasses import replace
from typing import Any

import msgspec

from registry.errors import InvalidField
from registry.state.catalog import limits
from registry.support.parsing.spelling import Names
from registry.wire.fields import (
    Field,
    Kind,
    invalid,
    list_schema,
    map_schema,
    object_schema,
)

# The most characters of a field's name that an error message shows.
MAX_SHOWN_CHARS = 64
# How many mistakes are listed; the others are only counted.
MAX_MISTAKES = 50


def _checked(kind: Kind[Any], value: object, path: str, mistakes: list[str]) -> object:
    """Return the checked value, or add its mistake to the list and return None."""
    try:
        return kind.check(value, path, mistakes)
    except InvalidField as error:
        mistakes.append(error.detail)
        return None


def many(item: Kind[Any], max_items: int) -> Kind[tuple[object, ...]]:
    """Return a validator for a list of at most ``max_items`` items."""

    def check(value: object, path: str, mistakes: list[str]) -> tuple[object, ...]:
        if not isinstance(value, list) or len(value) > max_items:
            raise invalid(path, f"must be a list of at most {max_items}")
        return tuple(
            _checked(item, v, f"{path}[{i}]", mistakes) for i, v in enumerate(value)
        )

    return Kind(check, list_schema(item.schema, max_items))


def once_each(item: Kind[Any], max_items: int) -> Kind[tuple[object, ...]]:
    """Return a list validator that also removes duplicate items."""
    return many(item, max_items).then(lambda items: tuple(dict.fromkeys(items)))


def named(item: Kind[Any], max_keys: int) -> Kind[dict[str, object]]:
    """Return a validator for a JSON object whose keys the author chooses."""
    longest = limits.MAX_METADATA_KEY_LENGTH

    def check(value: object, path: str, mistakes: list[str]) -> dict[str, object]:
        if not isinstance(value, dict) or len(value) > max_keys:
            raise invalid(path, f"must be an object of at most {max_keys} fields")
        if not all(1 <= len(key) <= longest and key.isprintable() for key in value):
            rule = f"must have names of 1 to {longest} printable characters"
            raise invalid(path, rule)
        return {
            k: _checked(item, v, _joined(path, k), mistakes) for k, v in value.items()
        }

    return Kind(check, map_schema(item.schema, max_keys, 1))


def struct(
    made_as: type[msgspec.Struct],
    *table: Field[Any],
    conflicts: Callable[[Any], Iterable[str]] = lambda made: (),
) -> Kind[object]:
    """Return a validator for an object with fixed fields.

    A field that is null counts as absent, and absent fields get the defaults of the
    type ``made_as``. ``conflicts`` finds mistakes that concern several fields. It is
    called only if each field is valid on its own.
    """
    described = msgspec.structs.fields(made_as)
    required = [f.name for f in described if f.required]
    defaults = {f.name: f.default for f in described}
    kinds = {field.name: field.kind for field in table}
    names = Names(kinds)
    # The names of nested fields. If a user writes a nested field at this outer level by
    # mistake, the error can suggest the right path.
    deeper = Names(
        [],
        also={
            inner: f"{name}.{inner}"
            for name, kind in kinds.items()
            for inner in kind.schema.get("properties", ())
        },
    )

    def check(value: object, path: str, mistakes: list[str]) -> object:
        if not isinstance(value, dict):
            raise invalid(path, "must be an object")
        before = len(mistakes)
        given = {k: v for k, v in value.items() if k in kinds and v is not None}
        for name in (name for name in value if name not in kinds):
            meant = names.meant(name)
            if meant is None:
                # Only the first MAX_MISTAKES mistakes are shown, so later ones need no
                # suggestion.
                nearest = None
                if len(mistakes) < MAX_MISTAKES:
                    nearest = deeper.meant(name) or names.nearest(name)
                mistakes.append(_unknown(name, path, nearest))
            elif value[name] is None:
                continue
            elif given.setdefault(meant, value[name]) != value[name]:
                mistakes.append(
                    f"{_joined(path, meant)} is there twice, also as {name}"
                )
        mistakes += [
            f"{_joined(path, k)} is missing" for k in required if k not in given
        ]
        taken = {
            k: _checked(kinds[k], v, _joined(path, k), mistakes)
            for k, v in given.items()
        }
        if len(mistakes) > before:
            return None
        # Leave out the values that equal their defaults, so that the struct holds the
        # default objects themselves. When msgspec encodes the struct, it omits a field
        # only if its value is the default object. An equal value is not enough.
        made = made_as(**{k: v for k, v in taken.items() if v != defaults[k]})
        mistakes += [f"{path}.{c}" if path else c for c in conflicts(made)]
        return made

    schema = object_schema([_with_default(f, defaults[f.name]) for f in table])
    return Kind(check, {**schema, "required": required, "additionalProperties": False})


def _with_default(field: Field[Any], default: object) -> Field[Any]:
    """Return a copy of a field whose JSON schema includes the default value."""
    schema = field.kind.schema
    if default is None:
        schema = {"anyOf": [schema, {"type": "null"}]}
    elif isinstance(default, str | int | float | tuple) and default not in ("", ()):
        # Show the default of this simple field in the JSON schema. A field that is a
        # nested object does not get here. It needs no default, because each of its own
        # fields shows one.
        schema = {**schema, "default": msgspec.to_builtins(default)}
    return replace(field, kind=Kind(field.kind.check, schema))


def _joined(path: str, name: str) -> str:
    """Return the path of a field, escaping any unprintable characters."""
    cut = name[:MAX_SHOWN_CHARS]
    shown = cut if cut and cut.isprintable() else ascii(cut)
    if len(name) > MAX_SHOWN_CHARS:
        shown += "..."
    return f"{path}.{shown}" if path else shown


def _unknown(name: str, path: str, nearest: str | None) -> str:
    meant = f", did you mean {nearest}?" if nearest else ""
    return f"{_joined(path, name)} is not a field of a policy{meant}"
