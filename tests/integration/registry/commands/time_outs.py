"""How long a command is willing to wait for each replica."""

import pytest

from registry.commands.asking import all_replicas


def recorded_time_outs(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Return a list that gets the time-out of each request. Requests are still sent."""
    time_outs_s, send = [], all_replicas.request

    def record(*arguments, **options):
        time_outs_s.append(options["timeout_s"])
        return send(*arguments, **options)

    monkeypatch.setattr(all_replicas, "request", record)
    return time_outs_s
