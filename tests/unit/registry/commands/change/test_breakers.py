"""The table of `registry breakers`."""

from registry.commands.change.breakers import STATES, time_limit
from registry.model import BreakerState
from registry.wire.reading import read
from registry.wire.routing import Breaker

OPEN = {
    "service": "web", "service_id": "id-1", "host": "h", "port": 80, "state": "open",
    "cause": "failure rate", "since": "2026-01-22T23:54:00Z", "ejections": 2,
    "open_ms": 5_000, "limit_ms": 0, "permits": {}, "epoch": 512,
}  # fmt: skip


def test_a_time_limit_is_shown_in_seconds() -> None:
    assert time_limit(read(OPEN, Breaker)) is None
    assert time_limit(read(OPEN | {"limit_ms": 1_500}, Breaker)) == "1.5 s"


def test_every_state_can_be_asked_for() -> None:
    assert set(STATES) == {"all", *BreakerState}
