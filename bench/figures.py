"""A row in the report of a chaos run. Benchmarks use `bench.runs.results.Figure`."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Figure:
    """One number. ``target`` is told in words; ``met`` is None where there is none."""

    name: str
    value: str
    target: str = ""
    met: bool | None = None
