"""Numbers, durations and booleans mean the same wherever they are written."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.support.parsing import scalars

WHOLE = ["1000", " 1000 ", "1_000", "1000.0", 1000.0, 1000]


@pytest.mark.parametrize("written", WHOLE)
def test_whole_numbers(written: object) -> None:
    assert scalars.whole_number(written) == 1000


@pytest.mark.parametrize(
    "written", ["", "1.5", 1.5, True, "1_0", "-1", "+1", "٣", "9" * 20, 1e300, None]
)
def test_what_is_no_whole_number(written: object) -> None:
    assert scalars.whole_number(written) is None


@pytest.mark.parametrize(
    ("written", "expected"),
    [(-0.0, 0.0), (" 1.5", 1.5), ("-2", -2.0), (10**400, math.inf), (True, None),
     ("1e3", None), ("nan", None), ([], None)],
)  # fmt: skip
def test_numbers(written: object, expected: float | None) -> None:
    found = scalars.number(written)
    assert (found, str(found)) == (expected, str(expected))


@pytest.mark.parametrize(
    "written",
    [90, "90", "90s", "1m30s", "1.5 min", "PT1M30S", "90_000ms", "1m30", "00:01:30"],
)
def test_durations(written: object) -> None:
    assert scalars.seconds(written) == 90


@pytest.mark.parametrize("written", ["", "s", "1 fortnight", "-5s", "1m,5s", "9" * 99])
def test_what_is_no_duration(written: str) -> None:
    assert scalars.seconds(written) is None


@pytest.mark.parametrize(
    ("written", "expected"),
    [("Yes", True), ("off", False), (1, True), (False, False), (2, None), ("", None)],
)
def test_flags(written: object, expected: bool | None) -> None:
    assert scalars.flag(written) is expected


@given(st.text() | st.text("0123456789._: msh"))
def test_every_text_is_read_or_refused(text: str) -> None:
    for read in (scalars.whole_number, scalars.number, scalars.seconds, scalars.flag):
        assert read(text) is None or math.isfinite(read(text))  # type: ignore[arg-type]
