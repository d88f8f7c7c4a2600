"""The few metrics of a sync's or proxy's own process, in Prometheus' text format.

These processes stay small, so they do not import the replicas' `metrics.py`.
"""

from collections.abc import Mapping


def metric(name: str, about: str, value: float) -> str:
    """Return a gauge, or a counter if its name ends with ``_total``."""
    return f"{_head(name, about)}{name} {value:.15g}\n"


def metric_by(label: str, name: str, about: str, values: Mapping[str, int]) -> str:
    """Return a metric with one label. The label values are not escaped."""
    lines = [f'{name}{{{label}="{key}"}} {value}\n' for key, value in values.items()]
    return _head(name, about) + "".join(lines)


def _head(name: str, about: str) -> str:
    return metric_head(name, about, "counter" if name.endswith("_total") else "gauge")


def metric_head(name: str, about: str, kind: str) -> str:
    """Return the lines before a metric's samples."""
    return f"# HELP {name} {about}\n# TYPE {name} {kind}\n"
