"""The pages on health and routing give the numbers of the code."""

import re

import msgspec
import orjson
import pytest

from registry.client.locking.contender import TTL_S as LOCK_TTL_S
from registry.client.presence.registrations import TTL_S as LIBRARY_TTL_S
from registry.commands.change.canary.rollout import MAX_SILENCE_S
from registry.config.settings import Config, HealthCheckConfig
from registry.health.leases.check_plan import CheckSettings, Plan, plans_of
from registry.health.thresholds import Judgement, ProbeAction
from registry.model import Check, Registration, ServiceName, Status
from registry.ports import ProbeResult
from registry.protocols.eureka.writing.instances import DEFAULT_LEASE_S
from registry.routing.breakers.transitions import TRANSITIONS
from registry.routing.canaries.verdicts import comparisons, judging, measures
from registry.routing.policies import rules
from registry.state.catalog.policies import policy
from registry.state.locks.limits import MAX_TTL_S
from tests.support.pages import TOP, block_with

HEALTH_GUIDE, HEALTH = "docs/guides/health.md", "docs/reference/health.md"
ROUTING_GUIDE, ROUTING = "docs/guides/routing.md", "docs/reference/routing.md"
BREAKER, CHECK = policy.BreakerSettings(), HealthCheckConfig()


def table(page: str, title: str) -> list[list[str]]:
    """Return the rows of the table whose first column has this title."""
    paragraphs = (TOP / page).read_text().split("\n\n")
    (found,) = [text for text in paragraphs if text.startswith(f"| {title} |")]
    return [line[2:-2].split(" | ") for line in found.splitlines()[2:]]


def numbers(*cells: str) -> list[float]:
    return [float(n) for n in re.findall(r"\d+(?:\.\d+)?", " ".join(cells))]


def shown_defaults(page: str, title: str) -> dict[str, object]:
    """Read rows such as "| `a`, `b` | 5, 3 |". A default that is not JSON is text."""
    shown: dict[str, object] = {}
    for names, defaults, _meaning in table(page, title):
        text = defaults.replace("`", "")
        try:
            values = orjson.loads(f"[{text}]")
        except orjson.JSONDecodeError:
            values = [text]
        shown.update(zip(re.findall(r"`(\w+)`", names), values, strict=True))
    return shown


def as_json(value: object) -> object:
    """Return a struct's fields, including those that have their default."""
    if isinstance(value, msgspec.Struct):
        return {k: as_json(v) for k, v in msgspec.structs.asdict(value).items()}
    return list(value) if isinstance(value, tuple) else value


def plan(interval_s: float, timeout_s: float, failures: int = 0) -> Plan:
    """Return how the leader checks an instance with the shortest TTL."""
    check = Check(
        interval_seconds=interval_s, timeout_seconds=timeout_s, failures=failures
    )
    registration = Registration(
        service_id="shop-7",
        name="shop",
        host="shop.invalid",
        port=9000,
        ttl_seconds=1,
        check=check,
        generation=1,
        registered_at_ms=0,
    )
    (only,) = plans_of(registration, CheckSettings(failures=CHECK.failure_threshold))
    return only


def unlisted_after_s(checked: Plan, *, refuses: bool) -> float:
    """Follow the leader's probes of an instance that dies right after a pass."""
    judgement = Judgement(checked, Status.HEALTHY)
    probe_s = 0.0 if refuses else checked.timeout_s
    failure = ProbeResult(passed=False, cause="dead", is_unreachable=refuses)
    begun_s, step = 0.0, judgement.observe(ProbeResult(passed=True, cause="ok"), 0.0)
    while step.action is not ProbeAction.SUSPECT:
        begun_s += step.delay_s
        step = judgement.observe(failure, begun_s + probe_s)
    # The leader's last probe, and then that of the other replicas.
    return begun_s + 2 * probe_s


def transitions_table() -> str:
    """Return the state table of a breaker as Markdown."""
    lines = ["| from | to | when |", "| --- | --- | --- |"]
    for one in TRANSITIONS:
        before = "any state" if one.before is None else f"`{one.before.value}`"
        lines.append(f"| {before} | `{one.after.value}` | {one.meaning} |")
    return "\n".join(lines)


def test_an_instance_without_a_check_leaves_after_its_lease() -> None:
    rows = table(HEALTH_GUIDE, "registered with")
    leases_s = (Config().service_ttl_seconds, DEFAULT_LEASE_S, LIBRARY_TTL_S)

    assert [numbers(*row[1:]) for row in rows[:3]] == [[s, s] for s in leases_s]


def test_an_instance_with_a_check_leaves_when_the_guide_says() -> None:
    rows = table(HEALTH_GUIDE, "registered with")[3:]

    assert numbers(rows[0][0]) == [CHECK.interval_seconds, CHECK.timeout_seconds]
    for check, killed, silent in rows:
        interval_s, timeout_s = numbers(check)
        checked = plan(interval_s, timeout_s)
        assert numbers(killed) == [unlisted_after_s(checked, refuses=True)]
        assert numbers(silent) == [unlisted_after_s(checked, refuses=False)]


def test_a_check_lengthens_the_lease_as_the_reference_says() -> None:
    text = (TOP / HEALTH).read_text()
    usual = plan(CHECK.interval_seconds, CHECK.timeout_seconds)

    assert f"by default {usual.lease_s:g} s" in text
    assert "`max(2, failures) * max(interval, timeout) + 2 * timeout + 3`" in text
    for interval_s, timeout_s, failures in (30, 5, 3), (10, 2, 3), (2, 1, 1):
        lease_s = max(2, failures) * max(interval_s, timeout_s) + 2 * timeout_s + 3
        assert plan(interval_s, timeout_s, failures).lease_s == lease_s


def test_the_defaults_of_a_check_are_the_settings() -> None:
    assert shown_defaults(HEALTH, "field of `check`") == {
        "kind": Check().kind,
        "path": "/health",
        "interval_seconds": CHECK.interval_seconds,
        "timeout_seconds": CHECK.timeout_seconds,
        "failures": CHECK.failure_threshold,
        "successes": CHECK.success_threshold,
        "expected_status": "any 2xx",
    }


@pytest.mark.parametrize(
    ("part", "from_settings"),
    [
        ("balancing", {"policy": "the setting load_balancing.strategy"}),
        ("breaker", {"mode": "enforce"}),
        ("retry", {}),
    ],
)
def test_every_field_of_a_policy_is_shown_with_its_default(
    part: str, from_settings: dict[str, str]
) -> None:
    defaults = as_json(getattr(policy.DEFAULT, part))

    assert isinstance(defaults, dict)
    assert shown_defaults(ROUTING, f"`{part}`") == defaults | from_settings


def test_the_verdicts_need_as_many_calls_as_the_reference_says() -> None:
    good, worse = table(ROUTING, "verdict")
    margins = [100 * judging.GOOD_MARGIN, 100 * judging.MAX_GOOD_MARGIN]
    slow = [measures.SLOW_FACTOR, 90, measures.SLOW_MS]

    assert numbers(*good) == [judging.MIN_CALLS_GOOD, *margins]
    assert numbers(*worse) == [judging.MIN_CALLS_WORSE, 4, *slow]  # 4xx


def test_the_guide_explains_every_verdict() -> None:
    shown = [row[0].strip("`") for row in table("docs/guides/canary.md", "verdict")]

    assert shown == list(judging.VersionVerdict)


SENTENCES = {
    ROUTING_GUIDE: [
        f"after {BREAKER.consecutive_errors} errors in a row",
        f"after {BREAKER.consecutive_connect_errors} failed connections",
        f"{BREAKER.failure_rate_pct} % of at least {BREAKER.min_calls} calls",
        f"fail within {BREAKER.window.size / 1000:g} s",
        f"{BREAKER.slow_rate_pct} % take more than {BREAKER.slow_ms / 1000:g} s",
        f"stays open** for {BREAKER.open_ms / 1000:g} s",
        f"up to {BREAKER.open_max_ms / 1000:g} s",
        f"After {BREAKER.half_open_successes} successes",
        f"at most {BREAKER.max_ejection_pct} % of the healthy",
    ],
    ROUTING: [
        f"up to {comparisons.RELEASE_MINUTES} minutes",
        f"and otherwise {comparisons.USUAL_MINUTES} minutes",
        f"instance's first {comparisons.WARM_UP_MS / 1000:g} s",
    ],
    "docs/guides/canary.md": [f"answered for {MAX_SILENCE_S / 60:g} minutes"],
    "docs/reference/locks.md": [f"The TTL is {LOCK_TTL_S:g} s by default"],
    "docs/operations/recovery.md": [f"grants none for {MAX_TTL_S:g} s"],
}


@pytest.mark.parametrize("page", SENTENCES)
def test_sentences_have_the_numbers_of_the_code(page: str) -> None:
    text = " ".join((TOP / page).read_text().split())

    assert [words for words in SENTENCES[page] if words not in text] == []


def test_the_policy_that_is_shown_is_valid() -> None:
    shown = orjson.loads(block_with("json", "failover", ROUTING_GUIDE))
    read = rules.read(shown, ServiceName("shop"))

    assert isinstance(read, policy.Policy), read
    assert [share.pct for share in read.routes[1].split] == [95, 5]


def test_the_states_of_a_breaker_are_the_state_table() -> None:
    wanted = transitions_table()

    assert f"\n\n{wanted}\n\n" in (TOP / ROUTING).read_text(), f"paste:\n{wanted}"
