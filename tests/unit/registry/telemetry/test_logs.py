"""Log lines: the seed's fields, bounded, and never the reason for a failure."""

import json
import logging
import re
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.telemetry.log_format import (
    MAX_ITEMS,
    MAX_TEXT_CHARS,
    LineRenderer,
    bounded,
)
from registry.telemetry.logs import LibraryHandler, LineSink


def json_line(**event: object) -> dict[str, object]:
    """Render one event and read it back."""
    line = LineRenderer(console=False, node_id="a").render(dict(event))
    assert "\n" not in line
    parsed: dict[str, object] = json.loads(line)
    return parsed


def test_a_line_has_the_seeds_fields_in_its_order() -> None:
    line = json_line(
        event="Service registered", level="info", service_id="x", service_name="web"
    )

    assert list(line) == [
        "timestamp", "level", "service", "message", "node_id", "service_id",
        "service_name",
    ]  # fmt: skip
    assert line["service"] == "service-registry"
    assert line["message"] == "Service registered"
    assert re.fullmatch(
        r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z", str(line["timestamp"])
    )


def test_an_event_has_its_own_time_to_the_millisecond() -> None:
    renderer = LineRenderer(console=False)
    times_ms = [1_700_000_000_007, 1_700_000_000_999, 1_700_000_001_000]

    lines = [renderer.known("info", "x", at_ms, {}) for at_ms in times_ms]

    assert [line["timestamp"] for line in lines] == [
        "2023-11-14T22:13:20.007Z",
        "2023-11-14T22:13:20.999Z",
        "2023-11-14T22:13:21.000Z",
    ]


def test_a_field_cannot_pass_for_one_of_ours() -> None:
    line = json_line(event="x", service="evil", timestamp="never")

    assert line["service"] == "service-registry"
    assert line["service_"] == "evil"


def test_sizes_are_bounded() -> None:
    line = json_line(
        event="x" * 10_000,
        text="y" * 10_000,
        many=list(range(10_000)),
        deep=[[[[[[["z"]]]]]]],
        **{f"k{i}": i for i in range(100)},
    )

    assert len(str(line["message"])) < MAX_TEXT_CHARS + 40
    assert str(line["text"]).endswith("… (10000 characters)")
    assert line["many"] == list(range(MAX_ITEMS))
    assert len(line) <= MAX_ITEMS + 5
    assert len(json.dumps(line)) < 64 * 1024


def test_an_exception_is_one_field_and_keeps_its_end() -> None:
    try:
        raise ValueError("the reason" + "x" * 20_000 + "the end")
    except ValueError:
        line = json_line(event="Broke", exc_info=True)

    assert str(line["exception"]).rstrip().endswith("the end")
    assert len(str(line["exception"])) < 9_000


class _Hostile:
    """Cannot even be shown."""

    def __str__(self) -> str:
        raise RuntimeError

    __repr__ = __str__


def test_what_cannot_be_shown_is_named_by_its_type() -> None:
    line = json_line(event=_Hostile(), field=_Hostile(), data=b"123", huge=10**30)

    assert line["message"] == "<_Hostile>"
    assert line["field"] == "<_Hostile>"
    assert line["data"] == "<3 bytes>"
    assert line["huge"] == str(10**30)


ANY_TEXT = st.text(st.characters(exclude_categories=()))


@given(
    st.dictionaries(
        ANY_TEXT,
        st.recursive(
            st.none() | st.integers() | st.floats() | st.binary() | ANY_TEXT,
            lambda inner: st.lists(inner)
            | st.dictionaries(st.integers() | ANY_TEXT, inner),
            max_leaves=8,
        ),
    )
)  # fmt: skip
@pytest.mark.slow
def test_any_fields_make_one_line_of_json(fields: dict[str, object]) -> None:
    fields.pop("exc_info", None)
    line = json_line(**{**fields, "event": "x", "level": "info"})

    assert line["message"] == "x"


def test_what_takes_the_lines_may_fail() -> None:
    def broken(line: str) -> None:
        raise OSError

    LineSink(LineRenderer(console=False), broken).write({"event": "x"})


def test_the_console_shows_control_characters_instead_of_sending_them() -> None:
    line = LineRenderer(console=True).render(
        {"event": "Service \x1b[2Jregistered", "level": "info", "name": "a\nb\x07"}
    )

    assert "\x1b[2J" not in line
    assert "\n" not in line
    assert r"a\nb\x07" in line


@pytest.mark.parametrize("is_copied", [False, True])
def test_json_has_escapes_for_hidden_characters(is_copied: bool) -> None:
    lines: list[str] = []
    sink = LineSink(LineRenderer(console=False), lines.append)
    sink.copy = lines.append if is_copied else None

    sink.write({"event": "ü\u202e\x9b\x7f"})

    assert {json.loads(line)["message"] for line in lines} == {"ü\u202e\x9b\x7f"}
    assert all(line.isprintable() and "ü" in line for line in lines)


def test_library_logs_come_through_even_when_they_are_wrong() -> None:
    lines: list[str] = []
    handler = LibraryHandler(LineSink(LineRenderer(console=False), lines.append))
    for message, arguments in (("hello %s", ("you",)), ("hello %d", ("you",))):
        record = logging.LogRecord(
            "lib", logging.WARNING, __file__, 1, message, arguments, None
        )
        handler.handle(record)

    first, second = map(json.loads, lines)

    assert (first["message"], first["logger"]) == ("hello you", "lib")
    assert first["level"] == "warning"
    assert second["message"] == "hello %d"


def test_bounded_values_are_json_types() -> None:
    assert bounded({1: (1, {2})}) == {"1": [1, [2]]}
    assert bounded(sys.maxsize) == sys.maxsize
