"""The table of `registry breakers`."""

from registry.commands.change.breakers import STATES, time_limit
from registry.model import BreakerState

OPEN = {
    "service": "web", "service_id": "id-1", "host": "h", "port": 80, "state": "open",
    "cause": "failure rate", "since": "2026-01-22T23:54:00Z", "ejections": 2,
    "open_ms": 5_000, "limit_ms": 0, "permits": {}, "epoch": 512,
}  # fmt: skip


def test_a_time_limit_is_shown_in_seconds() -> None:
    assert time_limit(OPEN) is None
    assert time_limit(OPEN | {"limit_ms": 1_500}) == "1.5 s"


def test_every_state_can_be_asked_for() -> None:
    assert set(STATES) == {"all", *BreakerState}
