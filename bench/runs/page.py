"""Writes one run of `--published` into docs/reference/benchmarks.md and its picture."""

import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from bench.runs.page_picture import picture
from bench.runs.page_rows import PUBLISHED, ROWS, Measured, gaps, measured
from bench.runs.results import Figure, Made, Run, load, number

PAGE = Path(__file__).parents[2] / "docs/reference/benchmarks.md"
PICTURE = "../images/benchmarks.svg"
BEGIN = "<!-- `python -m bench page` writes this part. -->\n"
END = "<!-- /figures -->\n"
# Where the page differs from a run. The row of a rate says "a second".
UNITS = {"requests/s": "", "us": "µs"}
VERSION = re.compile(r"\d+\.\d+\.\d+")


def main(path: Path, page: Path = PAGE) -> int:
    """Write the page and the picture; return 2 if the run is quick or incomplete."""
    try:
        run = load(path)
    except (OSError, msgspec.DecodeError) as error:
        return _refuse(str(error))
    if run.made is None or run.caveat:
        return _refuse(run.caveat or "the run does not say how it was made")
    if causes := missing_programs(run.made) + gaps(run):
        return _refuse(*causes)
    rows, text = measured(run), page.read_text()
    parts = (
        f"![The ratios of the table below, on a logarithmic axis]({PICTURE})",
        "\n".join(_table(rows)),
        _origin(run, run.made),
        *_disturbances(run),
    )
    before, after = text[: text.index(BEGIN)], text[text.index(END) :]
    (page.parent / PICTURE).write_text(picture(rows))
    page.write_text(before + BEGIN + "\n" + "\n\n".join((*parts, after)))
    print(f"wrote {page} and {PICTURE}")
    return 0


def missing_programs(made: Made) -> list[str]:
    """Return a line for each program that the page needs and the run did not find."""
    names = ("registry", *ROWS, "wrk")
    return [f"{name} was not found" for name in names if not _version(made, name)]


def _refuse(*causes: str) -> int:
    print("the page is unchanged:", *causes, sep="\n  ")
    return 2


def _version(made: Made, program: str) -> str:
    found = VERSION.search(made.versions.get(program.lower(), ""))
    return found[0] if found else ""


def _table(by_peer: Mapping[str, Sequence[Measured]]) -> Iterator[str]:
    yield "| peer | what | ours | the peer's | ratio | spread |"
    yield "| --- | --- | --- | --- | --- | --- |"
    for peer, rows in by_peer.items():
        for row in rows:
            spread = "\N{EN DASH}".join(map(number, row.spread))
            amounts = _amount(row.ours), _amount(row.theirs)
            cells = peer, row.what, *amounts, f"**{number(row.ratio)}**", spread
            yield f"| {' | '.join(cells)} |"


def _amount(figure: Figure) -> str:
    return f"{number(figure.value)} {UNITS.get(figure.unit, figure.unit)}".strip()


def _origin(run: Run, made: Made) -> str:
    *peers, last = (f"{peer} {_version(made, peer)}" for peer in ROWS)
    # Leave out the kernel's build, and all that follows it.
    machine = re.sub(r"(-\S+)?, Python.*", "", run.machine)
    return (
        f"All figures are from one run of version {_version(made, 'registry')}, "
        f"beside {', '.join(peers)} and {last}.\n"
        f"Machine: {machine}; {run.interpreter}."
    )


def _disturbances(run: Run) -> list[str]:
    """Disclose the counts that should be 0, such as failed requests or a cold JVM."""
    return [
        f'In `{outcome.scenario}`, the count of "{one.name}" was {one.value:,.0f}.'
        for outcome in run.outcomes
        for one in outcome.figures
        if outcome.scenario in PUBLISHED and one.floor == 0 and one.value
    ]
