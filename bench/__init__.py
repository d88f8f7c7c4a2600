"""Measurements of the whole: `python -m bench`. See docs/internals/benchmarking.md."""
