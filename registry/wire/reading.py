"""Decodes a response from a replica of any version into its struct.

1. An unknown field is ignored.
2. An unknown value of an enum or a literal stays a string. So compare with ``==``, and
   expect other values.
3. A field gets its default if it is missing, or if it is null and its type does not
   allow None. If it has no default, it gets its ``if_missing`` value, or else an empty
   value: None, 0, False, "" or an empty collection.
4. A response is unreadable if it lacks an ``Essential`` field, or if a value has the
   wrong type. No item of a list is ever dropped.
"""

import threading
from functools import cache
from typing import Annotated, Any, TypeVar

import msgspec
from msgspec import Meta, ValidationError, inspect

# Use a TypeVar for ``Essential``: a `type` alias would hide its annotation from
# `_shape_of`.
T = TypeVar("T")

# Marks a field that every version sends. If the field is missing, an empty value in its
# place would mislead the reader, so the response counts as unreadable.
Essential = Annotated[T, Meta(extra={"if_missing": msgspec.NODEFAULT})]

_JSON_TYPES: dict[type[inspect.Type], type] = {
    inspect.NoneType: type(None),
    inspect.BoolType: bool,
    inspect.IntType: int,
    inspect.FloatType: float,
    inspect.StrType: str,
    inspect.EnumType: str,
    inspect.LiteralType: str,
    inspect.ListType: list,
    inspect.VarTupleType: list,
    inspect.DictType: dict,
    inspect.StructType: dict,
    inspect.DataclassType: dict,
}
_shape_of = cache(inspect.type_info)
# Caches the results of ``_choices``. Shapes are not hashable, so the key is a shape's
# ``id``. That is safe because ``_shape_of`` keeps the shapes alive.
_choices_by_id: dict[int, dict[type, inspect.Type]] = {}
# msgspec crashes if several threads use a new type at the same time.
_LOCK = threading.Lock()


def if_missing(value: object) -> Meta:
    """Annotate a field with the value to assume if an older replica omits it."""
    return Meta(extra={"if_missing": value})


def read[T](document: object, kind: type[T]) -> T:
    """Convert parsed JSON by the rules above. Raises msgspec.ValidationError."""
    with _LOCK:
        try:
            return msgspec.convert(document, kind)
        except ValidationError:
            fitted: T = _fitted(document, _shape_of(kind), "$")  # type: ignore[arg-type]
            return fitted


def decode[T](content: bytes, kind: type[T]) -> T:
    """Like ``read``, but faster for a large response. Raises msgspec.DecodeError."""
    try:
        with _LOCK:
            return msgspec.json.decode(content, type=kind)
    except ValidationError:
        return read(msgspec.json.decode(content), kind)


def _fitted(value: Any, shape: inspect.Type, path: str) -> Any:
    choices = _choices(shape)
    if object in choices or value is msgspec.UNSET:
        return value
    if type(value) is int and int not in choices and float in choices:
        return msgspec.convert(value, float)
    match choices.get(type(value)):
        case None:
            raise ValidationError(f"`{path}` has the wrong type")
        case inspect.StructType(cls, fields) | inspect.DataclassType(cls, fields):
            return cls(**_fields(value, fields, path))
        case inspect.ListType(item):
            return [_fitted(one, item, f"{path}[]") for one in value]
        case inspect.VarTupleType(item):
            return tuple(_fitted(one, item, f"{path}[]") for one in value)
        case inspect.DictType(_, item):
            return {key: _fitted(one, item, f"{path}[]") for key, one in value.items()}
        case inspect.EnumType(members):
            return next((one for one in members if one.value == value), value)
    return value


def _fields(
    given: dict[str, object], fields: tuple[inspect.Field, ...], path: str
) -> dict[str, object]:
    found = {}
    for field in fields:
        name, choices = field.encode_name, _choices(field.type)
        value, takes_null = given.get(name), type(None) in choices or object in choices
        if value is None and not (takes_null and name in given):
            if not field.required:
                continue
            empty = None if takes_null else next(iter(choices))()
            value = (getattr(field.type, "extra", None) or {}).get("if_missing", empty)
            if value is msgspec.NODEFAULT:
                raise ValidationError(f"`{path}.{name}` is missing")
        found[field.name] = _fitted(value, field.type, f"{path}.{name}")
    return found


def _choices(shape: inspect.Type) -> dict[type, inspect.Type]:
    """Return the types that a field allows, by the Python type of their JSON value.

    For example, ``list[int] | None`` has one entry for ``list``, and one for the type
    of None. The key ``object`` means that the field allows any value.
    """
    if id(shape) not in _choices_by_id:
        _choices_by_id[id(shape)] = _find_choices(shape)
    return _choices_by_id[id(shape)]


def _find_choices(shape: inspect.Type) -> dict[type, inspect.Type]:
    match shape:
        case inspect.Metadata(inner):
            return _choices(inner)
        case inspect.UnionType(types):
            return {kind: t for one in types for kind, t in _choices(one).items()}
        case inspect.AnyType() | inspect.CustomType():
            return {object: shape}
    return {_JSON_TYPES[type(shape)]: shape}
