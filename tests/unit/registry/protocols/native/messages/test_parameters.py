"""Rows for options and for parts of paths."""

from typing import Any

import pytest
from yarl import URL

from registry.errors import InvalidField, UnknownServiceId
from registry.protocols.native.messages.parameters import ID, Option, values
from registry.wire.fields import FLAG, STRING, Kind, integer, list_schema, map_schema

TABLE: tuple[Option[Any], ...] = (
    Option("on", FLAG),
    Option("n", integer(1, 9), key="count", unset=("",)),
    Option("tag", Kind(lambda given, *_: given, list_schema(STRING.schema, 9))),
    Option("meta", Kind(lambda pairs, *_: pairs, map_schema(STRING.schema, 9))),
)


def test_the_schema_says_how_an_option_is_written() -> None:
    query = URL("/?on&n=3&tag=a&tag=b&meta.k=v&other=1").query

    assert values(TABLE, query) == {
        "on": True,
        "count": 3,
        "tag": ["a", "b"],
        "meta": [("k", "v")],
    }


def test_absent_options_are_left_out_but_lists_are_empty() -> None:
    assert values(TABLE, URL("/?n=").query) == {"tag": [], "meta": []}


def test_a_single_option_may_not_be_repeated() -> None:
    with pytest.raises(InvalidField, match="n may be given once only"):
        values(TABLE, URL("/?n=1&n=1").query)


def test_an_id_that_cannot_exist_is_unknown() -> None:
    with pytest.raises(UnknownServiceId):
        ID.check("a/b")
