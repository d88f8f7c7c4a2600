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
            audit.refused(request, "/services", "", "unknown_token", "write")
        audit.refused(request, "/services", "shop", "not_permitted", "write")
        audit.done(request, "/register", "shop", 200, "write")
        clock.advance(1.0)
        audit.refused(request, "/services", "", "unknown_token", "write")

    assert [line["result"] for line in lines] == [
        *["unknown_token"] * MAX_REFUSALS,
        "not_permitted",
        "200",
        "unknown_token",
    ]
    assert lines[-1]["untold"] == GUESSES - MAX_REFUSALS
    assert audit.left_out_since(0) == GUESSES - MAX_REFUSALS
    assert audit.left_out_since(clock.wall_ms() + 1) == 0


def test_a_flood_shortens_only_the_period_of_its_own_kind() -> None:
    clock = FakeClock()
    audit = Audit(clock)
    request = make_mocked_request("POST", "/", match_info={"name": "x" * 100_000})

    with capture_logs():
        audit.done(request, "/tokens", "ops", 200, "admin")
        for _ in range(50):
            clock.advance(1.0)
            audit.done(request, "/register", "shop", 200, "write")
            audit.refused(request, "/tokens", "shop", "not_permitted", "admin")

    assert len(audit.find(["admin"], None, 0)) == 1
    assert audit.complete_after_ms["admin"] == audit.started_ms
    for kind in ("write", "refusal"):
        kept = audit.find([kind], None, 0)
        assert len(kept) == 20
        assert audit.complete_after_ms[kind] == kept[-1].at_ms - 1000


def test_a_change_that_may_have_taken_effect_is_never_left_out() -> None:
    audit, request = Audit(FakeClock()), make_mocked_request("POST", "/tokens")

    with capture_logs() as lines:
        for _ in range(2 * MAX_REFUSALS):
            audit.refused(request, "/tokens", "ops", "outcome_unknown", "admin")

    assert len(lines) == MAX_REFUSALS
    assert len(audit.find(["admin"], "ops", 0)) == 2 * MAX_REFUSALS
