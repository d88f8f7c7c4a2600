"""`make bench ARGS="page A.json"` writes a run's figures into the manual."""

from pathlib import Path

import msgspec
import pytest

from bench.runs import page
from bench.runs.page_rows import MAIN_FIGURES, TARGETS
from bench.runs.results import Run, cost, figure, save
from bench.scenarios import SCENARIOS
from tests.tools.bench.runs import made, outcome, run


def written(folder: Path, *runs: Run, code: int = 0) -> str:
    copy = folder / "page.md"
    copy.write_text(page.PAGE.read_text())
    paths = [folder / f"{number}.json" for number in range(len(runs))]
    for one, path in zip(runs, paths, strict=True):
        save(one, path)
    assert page.main(paths, copy) == code
    return copy.read_text()


def test_each_row_stands_once_on_the_page() -> None:
    text, rows = page.PAGE.read_text(), MAIN_FIGURES | TARGETS

    assert [
        one for one in [*rows, page.FAILURES] if text.count(f"\n| {one} |") != 1
    ] == []
    assert {scenario for scenario, *_ in rows.values()} <= set(SCENARIOS)


def test_a_row_shows_the_worst_case_of_the_last_run(tmp_path: Path) -> None:
    former = outcome(cost("at the leader, p50", 9, "ms", 2), scenario="commit")
    later = outcome(
        cost("at the leader, p50", 1, "ms", 2),
        figure("at a follower, p50", [2, 3, 4], "ms", floor=2, better="lower"),
        cost("elections", 1, "", 0),
        scenario="commit",
    )
    text = written(tmp_path, run(former), run(later))

    assert "| ≤2 ms | 3.00 ms (2.00\N{EN DASH}4.00) | **missed** | `commit` |" in text
    assert f"| {page.FAILURES} | 0 | 1 | **missed** | `commit` |" in text


def test_gaps_between_the_run_and_the_page_are_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    text = written(tmp_path, run(outcome(cost("something new", 1, "ms", 2))))
    said = capsys.readouterr().out

    assert "| ≥40,000 | ? | ? | `batched` |" in text
    assert "not measured: batched" in said
    assert "without a row in page_rows.py: discovery: something new" in said


def test_a_quick_run_changes_nothing(tmp_path: Path) -> None:
    quick = msgspec.structs.replace(run(outcome()), made=made(is_quick=True))

    assert written(tmp_path, quick, code=2) == page.PAGE.read_text()
