"""One row gives a field's check, its schema and its spellings."""

import pytest

from registry.errors import InvalidField
from registry.http.reading.known_fields import KnownFields
from registry.wire.fields import (
    FLAG,
    Field,
    Reading,
    Table,
    any_case,
    described,
    integer,
    one_of,
    reordered,
    text,
)

TABLE: Table = (
    Field("name", text(3), "A short name", is_required=True, unset=("",)),
    Field("size", integer(1, 9), unset=(0,), aliases=("length",)),
    Field("color", one_of(("red", "blue"), any_case), other_words=("paint",)),
)


def _refusal(table: Table, sent: dict[str, object], path: str = "") -> tuple[str, str]:
    with pytest.raises(InvalidField) as caught:
        Reading(sent).values(table, path)
    return caught.value.field, caught.value.detail


def test_values_are_converted_and_absent_ones_are_left_out() -> None:
    sent = {"name": "a", "size": "7", "color": " Red", "unknown": 1}
    absent = {"name": "a", "size": 0, "color": None}

    assert Reading(sent).values(TABLE) == {"name": "a", "size": 7, "color": "red"}
    assert Reading(absent).values(TABLE) == {"name": "a"}


def test_a_required_field_must_have_a_value() -> None:
    assert _refusal(TABLE, {}, "box.") == ("box.name", "box.name is missing")
    assert _refusal(TABLE, {"name": ""}) == ("name", "name is empty")


def test_the_error_names_the_first_wrong_row() -> None:
    sent: dict[str, object] = {"color": "green", "size": 10, "name": "a"}

    assert _refusal(TABLE, sent)[0] == "size"
    assert _refusal(reordered(TABLE, "color"), sent)[0] == "color"


def test_a_kind_can_convert_its_value_and_have_its_own_sentence() -> None:
    field = Field("on", FLAG.then(int).saying("must be on or off"))

    assert Reading({"on": "yes"}).values([field]) == {"on": 1}
    assert _refusal([field], {"on": 2}) == ("on", "on must be on or off")


def test_the_table_gives_the_schema() -> None:
    size = {"type": "integer", "minimum": 1, "maximum": 9}

    assert described("Box", "A box.", TABLE) == {
        "title": "Box",
        "description": "A box.",
        "type": "object",
        "properties": {
            "name": {"description": "A short name", "type": "string", "maxLength": 3},
            "size": size,
            "length": {"description": "The same as `size`", **size},
            "color": {"type": "string", "enum": ["red", "blue"]},
        },
        "required": ["name"],
    }


def test_the_table_gives_the_spellings() -> None:
    noted: list[str] = []
    sent: dict[str, object] = {"Name": "a", "length": 2, "paint": "red"}

    assert KnownFields(TABLE).renamed(sent, noted.append)[0] == {"name": "a", "size": 2}
    assert noted == ["paint is unknown: did you mean color?"]
