"""docs/benchmarks.md explains every scenario and every measurement."""

from bench.__main__ import MEASUREMENTS
from bench.scenarios import SCENARIOS
from tests.support.pages import TOP


def test_every_scenario_and_measurement_has_a_row() -> None:
    page = (TOP / "docs" / "benchmarks.md").read_text()

    assert [x for x in (*SCENARIOS, *MEASUREMENTS) if f"| `{x}` |" not in page] == []
