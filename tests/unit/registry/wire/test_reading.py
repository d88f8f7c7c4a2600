"""Answers of older and newer replicas are read, and nothing false is made of them."""

from dataclasses import asdict, is_dataclass
from importlib import import_module
from pkgutil import iter_modules
from random import Random
from typing import Annotated

import msgspec
import pytest
from msgspec import UNSET, Struct, UnsetType, ValidationError, inspect

from registry import wire
from registry.model import Status
from registry.wire.reading import Essential, if_missing, read

TYPES = [
    value
    for module in iter_modules(wire.__path__, "registry.wire.")
    for value in vars(import_module(module.name)).values()
    if hasattr(value, "__struct_fields__") and value.__module__ == module.name
]


class Item(Struct):
    name: Essential[str]
    status: Status


class Answer(Struct):
    items: Essential[list[Item]]
    count: int
    leader: str | None
    notes: tuple[str, ...]
    voter: Annotated[bool, if_missing(True)]
    zone: str | UnsetType = UNSET
    weight: int | None = 7


def test_what_an_older_replica_does_not_send_is_filled_in():
    assert read({"items": []}, Answer) == Answer([], 0, None, (), True, UNSET, 7)


def test_null_counts_as_missing_unless_the_type_has_none():
    document = dict.fromkeys(Answer.__struct_fields__) | {"items": []}

    assert read(document, Answer) == Answer([], 0, None, (), True, UNSET, None)


def test_a_new_status_stays_a_text_beside_the_known_ones():
    items = [{"name": "a", "status": status} for status in ("asleep", "healthy")]

    new, known = read({"items": items}, Answer).items

    assert new.status == "asleep"
    assert known.status is Status.HEALTHY


@pytest.mark.parametrize(
    ("document", "message"),
    [
        ("<html>", "`$` has the wrong type"),
        ({}, "`$.items` is missing"),
        ({"items": None}, "`$.items` is missing"),
        ({"items": [{"name": "a"}, {}]}, "`$.items[].name` is missing"),
        ({"items": [], "count": "3"}, "`$.count` has the wrong type"),
        ({"items": [], "count": True}, "`$.count` has the wrong type"),
        ({"items": [], "leader": 10**400}, "`$.leader` has the wrong type"),
    ],
)
def test_an_unreadable_answer_never_looks_empty(document, message):
    with pytest.raises(ValidationError) as refused:
        read(document, Answer)

    assert str(refused.value) == message


def drawn(shape, random, *, other_version):
    """Draw JSON for a type. Another version leaves fields out, and has new values."""

    def draw(inner):
        return drawn(inner, random, other_version=other_version)

    new = ["new"] * other_version
    match shape:
        case inspect.Metadata(inner):
            return draw(inner)
        case inspect.UnionType(types):
            return draw(random.choice(types))
        case inspect.StructType(_, fields) | inspect.DataclassType(_, fields):
            return {
                field.encode_name: draw(field.type)
                for field in fields
                if not other_version or is_needed(field.type) or random.random() < 0.7
            }
        case inspect.CollectionType(item):
            return [draw(item) for _ in range(random.randrange(3))]
        case inspect.DictType(_, item):
            return {"key": draw(item)}
        case inspect.EnumType(members):
            return random.choice([member.value for member in members] + new)
        case inspect.LiteralType(values):
            return random.choice([*values, *new])
    return {
        inspect.NoneType: None,
        inspect.BoolType: random.random() < 0.5,
        inspect.IntType: random.randrange(3),
        inspect.FloatType: random.random(),
    }.get(type(shape), "text")


def is_needed(shape):
    if isinstance(shape, inspect.StructType):
        return any(is_needed(field.type) for field in shape.fields)
    return msgspec.NODEFAULT in (getattr(shape, "extra", None) or {}).values()


def has_all_of(found, sent):
    if hasattr(found, "__struct_fields__"):
        names = found.__struct_encode_fields__
        found = dict(zip(names, msgspec.structs.astuple(found), strict=True))
    if is_dataclass(found):
        found = asdict(found)
    if isinstance(sent, dict):
        return all(has_all_of(found[name], value) for name, value in sent.items())
    if isinstance(sent, list):
        return len(found) == len(sent) and all(
            map(has_all_of, found, sent, strict=True)
        )
    return found == sent


@pytest.mark.slow
@pytest.mark.parametrize("other_version", [False, True])
def test_every_wire_type_keeps_all_that_was_sent(other_version):
    random = Random(1)
    assert len(TYPES) > 50
    for kind in TYPES:
        shape = inspect.type_info(kind)
        for _ in range(20):
            sent = drawn(shape, random, other_version=other_version)

            assert has_all_of(read(sent | {"new_field": 1}, kind), sent), (kind, sent)
