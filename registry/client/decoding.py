"""Decodes JSON leniently, as replicas may run another version.

A field that is null, or of another type than expected, is converted if its meaning is
clear, and otherwise gets its default. So one unexpected field does not make a client
lose all instances of a service. Unknown fields are ignored. If no element of a list can
be read, that is an error, because the list must not be mistaken for an empty list.
"""

from collections.abc import Iterator
from functools import cache
from threading import Lock
from typing import Any, get_args, get_origin

import msgspec

from registry.client.forks import PerProcess

# What ``decode`` raises for a body that it cannot read.
UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError)

_preparing = PerProcess(Lock)


@cache
def _prepare(kind: Any) -> None:
    """Make a type safe to decode in any thread.

    msgspec caches what it learns about a type, and crashes if several threads use the
    same type for the first time at once.
    """
    with _preparing():
        msgspec.json.Decoder(kind)


def decode[T](text: bytes, kind: type[T]) -> T:
    """Decode a document. Raises one of UNREADABLE.

    >>> class Shop(msgspec.Struct):
    ...     port: int
    ...     zone: str = ""
    >>> decode(b'{"port": "80", "zone": null}', Shop)
    Shop(port=80, zone='')
    """
    _prepare(kind)  # type: ignore[arg-type]  # mypy does not know that types hash.
    try:
        return msgspec.json.decode(text, type=kind)
    except msgspec.ValidationError:
        fitted: T = _fitted(msgspec.json.decode(text), kind)
        return fitted


def _fitted(value: object, kind: Any) -> Any:
    """Convert a value to the type ``kind``, and drop the parts that do not fit.

    Raises ValidationError if a required field is missing or does not fit.
    """
    if isinstance(kind, type) and issubclass(kind, msgspec.Struct):
        return _struct(value, kind)
    container, inner = get_origin(kind), get_args(kind)
    if inner[1:] == (type(None),) and value is not None:
        return _fitted(value, inner[0])
    if container in (list, tuple) and isinstance(value, list):
        found = list(_each(value, inner[0]))
        if value and not found:
            raise msgspec.ValidationError("nothing in the list has the expected type")
        return container(found)
    if container is dict and isinstance(value, dict):
        fitting = ((key, list(_each([one], inner[1]))) for key, one in value.items())
        return {key: found[0] for key, found in fitting if found}
    if kind is str and isinstance(value, int | float) and not isinstance(value, bool):
        return str(value)
    return msgspec.convert(value, kind, strict=False)


def _struct(value: object, kind: type[msgspec.Struct]) -> msgspec.Struct:
    if not isinstance(value, dict):
        raise msgspec.ValidationError(f"expected an object, got {type(value).__name__}")
    fields: dict[str, object] = {}
    for field in msgspec.structs.fields(kind):
        name = field.encode_name
        if name in value:
            try:
                fields[field.name] = _fitted(value[name], field.type)
            except msgspec.ValidationError as error:
                if field.required:
                    raise msgspec.ValidationError(f"{name}: {error}") from error
        elif field.required:
            raise msgspec.ValidationError(f"{name} is missing")
    return kind(**fields)


def _each(values: list[object], kind: Any) -> Iterator[object]:
    for value in values:
        try:
            yield _fitted(value, kind)
        except msgspec.ValidationError:
            continue
