"""The table of `registry breakers`."""

from registry.commands.breakers import COLUMNS, STATES, row
from registry.model import BreakerState

OPEN = {
    "service": "web", "service_id": "id-1", "host": "h", "port": 80, "state": "open",
    "cause": "failure rate", "since": "2026-01-22T23:54:00Z", "ejections": 2,
    "open_ms": 5_000, "limit_ms": 0, "permits": {}, "epoch": 512,
}  # fmt: skip


def test_row_of_a_breaker_shows_its_time_limit() -> None:
    shown = dict(zip(COLUMNS, row(OPEN), strict=True))
    limited = dict(zip(COLUMNS, row(OPEN | {"limit_ms": 1_500}), strict=True))

    assert (shown["address"], shown["state"], shown["limit"]) == ("h:80", "open", None)
    assert limited["limit"] == "1.5 s"


def test_every_state_can_be_asked_for() -> None:
    assert set(STATES) == {"all", *BreakerState}
