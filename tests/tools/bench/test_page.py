"""`make bench ARGS="page A.json"` writes one run's figures into the manual."""

from pathlib import Path
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace

from bench.__main__ import main
from bench.runs import page
from bench.runs.page_picture import LOSS, UNCLEAR, WIN
from bench.runs.page_rows import PUBLISHED, ROWS
from bench.runs.results import Figure, Outcome, Run, cost, figure, save
from bench.scenarios import SCENARIOS
from tests.tools.bench.runs import made, run

ALL_ROWS = [row for rows in ROWS.values() for row in rows]
VERSIONS = {
    "registry": "9.8.7",
    "consul": "Consul v1.7.3",
    "etcd": "etcd Version: 3.4.16",
    "eureka": "eureka-core-2.0.6",
    "coredns": "CoreDNS-1.8.4",
    "envoy": "b2d89e0a/1.40.2/Clean/RELEASE/BoringSSL",
    "wrk": "wrk debian/4.1.0-3+b2 [epoll]",
}


def complete(**given: tuple[Figure, ...]) -> Run:
    """Return a run in which all rows are even, except in the given scenarios."""
    even = tuple(cost(name, 1, "ms") for row in ALL_ROWS for name in row.names)
    outcomes = (Outcome(name, "", figures=given.get(name, even)) for name in PUBLISHED)
    return replace(run(*outcomes), made=replace(made(), versions=VERSIONS))


@pytest.fixture
def copy(tmp_path: Path) -> Path:
    for folder in ("reference", "images"):
        (tmp_path / folder).mkdir()
    path = tmp_path / "reference/page.md"
    path.write_text(page.PAGE.read_text())
    return path


def write(one: Run, copy: Path) -> int:
    save(one, copy.with_suffix(".json"))
    return page.main(copy.with_suffix(".json"), copy)


def test_the_manual_shows_every_row() -> None:
    for path in (page.PAGE, page.PAGE.parent / page.PICTURE):
        assert [row.what for row in ALL_ROWS if row.what not in path.read_text()] == []
    assert set(PUBLISHED) <= set(SCENARIOS)


@pytest.mark.parametrize(
    ("better", "theirs", "cells", "colour"),
    [
        ("lower", [30, 40, 60], "40.0 µs | **2.00** | 1.50-3.00", WIN),
        ("higher", [30, 40, 60], "40.0 µs | **0.500** | 0.333-0.667", LOSS),
        ("lower", [30, 50], "40.0 µs | **2.00** | 0.750-5.00", UNCLEAR),
    ],
)
def test_table_and_picture_show_the_better_side(better, theirs, cells, colour, copy):
    dns = (
        figure("ours, A: CPU", [10, 20, 40], "us", better=better),
        figure("coredns, A: CPU", theirs, "us", better=better),
    )

    assert write(complete(dns=dns), copy) == 0
    text = copy.read_text().replace("\N{EN DASH}", "-")
    assert f"| CoreDNS | CPU per DNS answer | 20.0 µs | {cells} |" in text
    _, *bars, even = ElementTree.parse(copy.parent / page.PICTURE).findall("{*}rect")
    (bar,) = (one for one in bars if one.get("width") != "0")
    assert bar.get("fill") == colour
    assert (int(bar.attrib["x"]) < int(even.attrib["x"])) == (colour == LOSS)


def test_a_run_replaces_the_former_and_discloses_its_failures(copy: Path) -> None:
    dns = (*complete().outcomes[0].figures, cost("lost answers", 3, "", 0))
    assert write(complete(dns=dns), copy) == 0
    assert 'In `dns`, the count of "lost answers" was 3.' in copy.read_text()

    assert write(complete(), copy) == 0
    text = copy.read_text()
    assert "lost answers" not in text
    assert "version 9.8.7, beside Consul 1.7.3, etcd 3.4.16, Eureka 2.0.6" in text
    assert "Envoy 1.40.2.\nMachine: a machine" in text
    assert text.endswith(page.PAGE.read_text().partition(page.END)[2])


@pytest.mark.parametrize(
    ("changes", "cause"),
    [
        ({"made": made(is_quick=True)}, "quick, one turn"),
        ({"made": made()}, "wrk was not found"),
        ({"outcomes": complete().outcomes[:-1]}, "proxy did not run"),
        (
            {"outcomes": (Outcome("dns", "", absent=("coredns has ended",)),)},
            'dns did not measure "coredns, A: CPU"; coredns has ended',
        ),
    ],
)
def test_a_quick_or_incomplete_run_changes_nothing(changes, cause, copy, capsys):
    assert write(replace(complete(), **changes), copy) == 2
    assert cause in capsys.readouterr().out
    assert copy.read_text() == page.PAGE.read_text()
    assert not (copy.parent / page.PICTURE).exists()


def test_the_published_run_does_not_begin_without_a_peer(tmp_path, capsys):
    with pytest.raises(SystemExit, match="2"):
        main(["--published", "--peer", f"etcd={tmp_path / 'missing'}"])

    assert "etcd was not found" in capsys.readouterr().err
