"""Measurements of the whole: `python -m bench`. See docs/benchmarking.md."""
