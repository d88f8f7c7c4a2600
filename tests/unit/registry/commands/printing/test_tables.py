"""Tables in terminals of different widths: what people copy stays whole."""

import pytest
from rich.cells import cell_len

from registry.commands.printing.output import texts_of
from registry.commands.printing.tables import compact_lines, table_lines

ID = "0b8f1b52-6c0d-4f6e-9d5c-0c5b0f1f2a11"
HOST = "order-service-backend-7.prod.eu-central-1.internal.company.net:9000"
IPV6 = "[2001:db8:85a3:1234:5678:8a2e:370:7334]:9000"
AT = "2026-12-23T10:15:02Z"
CAUSE = "3 checks failed: connection refused at http://10.0.0.7:9000/health-of-it"


def lines(columns, rows, width, **options) -> list[str]:
    """Return the lines as text."""
    made = table_lines(columns, map(texts_of, rows), width, **options)
    return [line.plain.rstrip() for line in made]


@pytest.mark.parametrize("width", [30, 80, 100, 160, None])
@pytest.mark.parametrize("address", ["10.0.0.7:9000", HOST, IPV6])
def test_ids_addresses_and_times_stay_whole(width: int | None, address: str) -> None:
    columns = ("at", "service_id", "address", "to", "cause")
    row = (AT, ID, address, "unhealthy", CAUSE)

    shown = lines(columns, [row, row], width)

    words = [word for line in shown for word in line.split()]
    expected = [*columns, *row[:4], *CAUSE.split(), *row[:4], *CAUSE.split()]
    assert words == expected
    if width is None:
        assert len(shown) == 3
    else:
        # Only a value that is wider than the terminal is left to the terminal.
        wide = [line for line in shown if cell_len(line) > width]
        assert all(len(line.split()) == 1 for line in wide)


def test_columns_stand_below_each_other_on_every_line_of_a_row() -> None:
    rows = [(ID, IPV6, "healthy", 1, AT), (ID, "h:1", "unhealthy", 100, AT)]

    assert lines(("service_id", "address", "status", "weight", "at"), rows, 80) == [
        "service_id",
        "  address                                       status     weight",
        "  at",
        ID,
        f"  {IPV6}  healthy    1",
        f"  {AT}",
        ID,
        "  h:1                                           unhealthy  100",
        f"  {AT}",
    ]


def test_a_sentence_is_broken_between_words() -> None:
    found = lines(("id", "why not"), [("a", "it is too far away from here")], 30)

    assert found == ["id  why not", "a   it is too far away from", "    here"]


def test_one_wide_value_moves_only_the_rest_of_its_own_row() -> None:
    rows = [(name, 1, "default") for name in "abcd"]
    rows[2] = ("c", "x" * 40, "file")

    assert lines(("name", "value", "source"), rows, 30) == [
        "name  value  source",
        "a     1      default",
        "b     1      default",
        "c     " + "x" * 40,
        "             file",
        "d     1      default",
    ]


def test_a_table_that_is_too_wide_loses_its_empty_columns() -> None:
    columns, rows = ("id", "zone", "at"), [(ID, None, AT)]

    assert lines(columns, rows, 60) == [
        f"{'id':36}  at",
        f"{ID}  {AT}",
    ]
    assert "zone" in lines(columns, rows, 64)[0]
    assert "zone" in lines(columns, rows, 60, keep_empty=True)[0]
    assert lines(columns, [], 5) == ["id", "  zone", "  at"]


@pytest.mark.parametrize("width", [30, 68, 80, 160])
@pytest.mark.parametrize("address", ["10.0.0.7:9000", HOST, IPV6])
def test_a_compact_row_is_one_line_with_its_whole_address(
    width: int, address: str
) -> None:
    rows = [(address, ID, CAUSE), ("h:1", ID, "店" * 30)]

    made, missing = compact_lines(("address", "id", "cause"), rows, width, ["id"])

    _, first, second = (line.plain for line in made)
    assert first.split()[0] == address
    assert first == address or cell_len(first) <= width
    assert cell_len(second) <= width
    assert "店" * 9 in second
    assert (ID in first) == (ID[:4] in first) == ("id" not in missing)
    assert CAUSE in first or "whole texts" in missing


def test_a_sentence_moves_down_if_one_of_its_words_would_not_fit() -> None:
    request = f"POST /instances/{'1' * 36}/drain"
    lines = table_lines(("who", "request"), [("w" * 50, request)], 80)

    assert lines[-1].plain == f"  {request}"


@pytest.mark.parametrize(
    ("errors", "styles"),
    [
        ("100%", ["red", ""]),
        ("5.0%", ["red", ""]),
        ("4.9%", ["", "green"]),
        ("<0.1%", ["", "green"]),
        ("-", ["", "green"]),
    ],
)
def test_nothing_is_green_beside_many_errors(errors: str, styles: list[str]) -> None:
    (_, line), _ = compact_lines(("errors", "state"), [(errors, "healthy")], 80, ())

    shown = {line.plain[span.start : span.end]: span.style for span in line.spans}
    assert [shown.get(cell, "") for cell in (errors, "healthy")] == styles
