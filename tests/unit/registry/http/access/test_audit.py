"""The audit log, and its limit."""

from aiohttp.test_utils import make_mocked_request
from structlog.testing import capture_logs

from bench.fakes.clock import FakeClock
from registry.http.access.audit import MAX_REFUSALS, Audit

GUESSES = 1_000


def test_guessed_tokens_do_not_hide_other_refusals() -> None:
    clock = FakeClock()
    audit = Audit(clock)
    request = make_mocked_request("GET", "/services")

    with capture_logs() as lines:
        for _ in range(GUESSES):
            audit.refused(request, "/services", "", "unknown_token")
        audit.refused(request, "/services", "shop", "not_permitted")
        audit.done(request, "/register", "shop", 200)
        clock.advance(1.0)
        audit.refused(request, "/services", "", "unknown_token")

    assert [line["result"] for line in lines] == [
        *["unknown_token"] * MAX_REFUSALS,
        "not_permitted",
        "200",
        "unknown_token",
    ]
    assert lines[-1]["untold"] == GUESSES - MAX_REFUSALS
