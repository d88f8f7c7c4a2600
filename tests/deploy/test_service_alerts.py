"""promtool plays the alerts of services, on series from the registry's own code."""

from functools import partial

import pytest

from registry.diagnosis.service_states.series import MAX_DOWN
from registry.model import BreakerState
from registry.state.catalog.commands import (
    CallCounts,
    Dependency,
    NoteCallers,
    NoteTraffic,
    SetMaintenance,
    SetPolicy,
)
from registry.state.catalog.policies.policy import (
    BreakerSettings,
    Policy,
    Route,
    Share,
    Subset,
)
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from registry.wire.advice import ADVICE
from tests.deploy.promtool import play
from tests.support.paced_calls import counts_of
from tests.support.service_metrics import Platform

pytestmark = pytest.mark.slow

STEP_S, SCRAPE_S, MINUTE = 5, 15, 60
JOB = "service-registry"
DOWN, DEGRADED = "RegistryServiceDown", "RegistryServiceDegraded"
CALLS_FAIL, NO_LEADER = "RegistryServiceCallsFail", "RegistryServiceHasNoLeader"
FAILED_OVER, SLOW = "RegistryServiceFailedOver", "RegistryServiceSlow"
OURS = 'alertname=~"RegistryService[A-Z].*|.*LeftOut|.*Many.*", service_name=~"shop|"'
PAYMENTS = {"owner": "payments", "runbook": "https://wiki/shop"}
V1_ONLY = Policy(routes=(Route(subset=Subset(version="v1")),))
WHY = "`registry why shop` says since when, why, and who calls it."
RELEASED = ("registry_service_down{", "registry_services_down{")


class Night(Platform):
    """Scrapes three replicas as time passes, and notes which alerts are expected."""

    def __init__(self, folder):
        super().__init__()
        self._folder = folder
        self.leader = "a"
        # By replica: gone, removed, starting, cut off, lagging or 0.3.0.
        self.faults = {}
        # A label that the scrape job adds, and series of other targets.
        self.owner_of_targets, self.others = "", {}
        self._passed_s, self._scrapes, self._known = 0, [], {}
        self._firing, self._told = [], []

    async def passes(self, seconds, *, fires=None, each=lambda: None):
        """``fires``: all alerts at each scrape, as NAME or NAME@OWNER; None: any."""
        for _ in range(seconds // STEP_S):
            each()
            if self._passed_s % SCRAPE_S == 0:
                await self._scrape_all()
                if fires is not None:
                    self._firing.append((self._passed_s, fires))
            self.wait(STEP_S)
            self._passed_s += STEP_S

    async def _scrape_all(self):
        now, found = await self.scrape(), dict(self.others)
        for replica in "abc":
            for series, value in self._of(replica, now).items():
                name, _, labels = series.partition("{")
                target = f'job="{JOB}",instance="{replica}"'
                if self.owner_of_targets:
                    target += f',owner="{self.owner_of_targets}"'
                    labels = labels.replace(",owner=", ",exported_owner=")
                found[f"{name}{{{target},{labels or '}'}"] = value
        self._scrapes.append(found)

    def _of(self, replica, now):
        fault = self.faults.get(replica)
        if fault in ("gone", "removed"):
            return {"up": 0} if fault == "gone" else {}
        if fault not in ("cut off", "lagging"):
            self._known[replica] = now, self.index
        shown, index = self._known[replica]
        if fault in ("0.3.0", "starting"):
            old = (k for k in shown if k.startswith(RELEASED) and fault == "0.3.0")
            shown = {k: shown[k] for k in old if self.catalog.outages.down}
        if fault == "lagging":
            shown = shown | {'registry_degraded{code="lagging"}': 1}
        if opened := self.catalog.breaker_states()["open"]:
            shown = shown | {'registry_breaker_state{state="open"}': opened}
        return shown | {
            "up": 1,
            "registry_raft_is_leader": int(replica == self.leader),
            "registry_raft_caught_up": int(fault != "starting"),
            "registry_raft_applied_index": index,
            "registry_raft_contact_age_seconds": 60 * (fault == "cut off"),
        }

    def says(self, alert, summary, advice, owner="", runbook="", url="", cause=""):
        """Expect this text of the only such alert, at the last scrape."""
        labels = {"job": JOB, "service_name": "shop", "owner": owner}
        labels["severity"] = "page" if alert in (DOWN, NO_LEADER) else "ticket"
        section = {DOWN: "a-service-is-down", DEGRADED: "a-service-is-degraded"}
        section[NO_LEADER] = "a-service-has-no-leader"
        section[FAILED_OVER] = "a-service-is-failed-over"
        section[SLOW] = "a-service-is-slow"
        anchor = section.get(alert, "calls-to-a-service-fail")
        notes = {"summary": summary, "try": advice, "service_runbook": runbook}
        notes |= {"runbook": f"docs/operations/on-call.md#{anchor}", "runbook_url": url}
        if alert in (DOWN, DEGRADED, CALLS_FAIL, SLOW):
            notes["likely_cause"] = cause
        expected = {
            "exp_labels": {name: value for name, value in labels.items() if value},
            "exp_annotations": notes,
        }
        at = f"{(len(self._scrapes) - 1) * SCRAPE_S}s"
        self._told.append(
            {"eval_time": at, "alertname": alert, "exp_alerts": [expected]}
        )

    def check(self):
        scrapes = self._scrapes
        every = {series for scrape in scrapes for series in scrape}
        firing = f'ALERTS{{alertstate="firing", {OURS}}}'
        test = {
            "interval": f"{SCRAPE_S}s",
            "input_series": [
                {
                    "series": series,
                    "values": " ".join(str(s.get(series, "stale")) for s in scrapes),
                }
                for series in sorted(every)
                # promtool is slow, and `says` is about one alert.
                if "service_name" not in series or '"shop"' in series
            ],
            "promql_expr_test": [
                {
                    "expr": f"count by (alertname, owner) ({firing})",
                    "eval_time": f"{at_s}s",
                    "exp_samples": [{"labels": _labels(a), "value": 1} for a in alerts],
                }
                for at_s, alerts in self._firing
            ],
            "alert_rule_test": self._told,
        }  # fmt: skip
        only = "chosen|Service[A-Z]|LeftOut|Breakers|Many"
        play([test], self._folder, interval=f"{SCRAPE_S}s", only=only)


def _labels(alert):
    name, _, owner = alert.partition("@")
    return f'{{alertname="{name}"' + (f', owner="{owner}"}}' if owner else "}")


@pytest.fixture
def at(tmp_path):
    return Night(tmp_path)


@pytest.mark.parametrize("restart_s", [0, 5, 20])
async def test_an_instance_that_crashes_after_ten_seconds_pages(at, restart_s):
    for crashes in range(15):
        is_due = (crashes + 1) * (10 + restart_s) > 3 * MINUTE or crashes > 9
        fires = [f"{DOWN}@payments"] if is_due else None
        at.up(metadata=PAYMENTS)
        await at.passes(10, fires=fires)
        at.crash()
        await at.passes(restart_s, fires=fires)

    link = PAYMENTS["runbook"]
    at.says(DOWN, "The service shop keeps crashing", WHY, "payments", link, link)
    at.check()


async def test_one_that_crashes_every_forty_seconds_pages_once(at):
    """Each outage is long enough for an alert of its own."""
    at.die("shop")
    await at.passes(30, fires=[])
    await at.passes(30, fires=[DOWN])
    at.says(DOWN, "The service shop is down: callers get no instance", WHY)
    for _ in range(4):
        at.up()
        await at.passes(40, fires=[DOWN])
        at.crash()
        await at.passes(60, fires=[DOWN])
    at.up()
    await at.passes(3 * MINUTE, fires=[DOWN])
    await at.passes(MINUTE, fires=[])
    at.check()


async def test_a_missing_leader_pages_after_three_minutes_and_gets_no_ticket(at):
    at.up(metadata=PAYMENTS)
    at.lead()
    at.resign()
    await at.passes(3 * MINUTE, fires=[])
    await at.passes(MINUTE, fires=[f"{NO_LEADER}@payments"])
    at.says(
        NO_LEADER, "The service shop holds elections, but has no leader",
        "`registry why shop` says which instance led last, why that ended, and what to"
        " do.", "payments", PAYMENTS["runbook"], PAYMENTS["runbook"],
    )  # fmt: skip
    await at.passes(12 * MINUTE)
    await at.passes(SCRAPE_S, fires=[f"{NO_LEADER}@payments"])
    at.lead()
    await at.passes(SCRAPE_S, fires=[])
    at.check()


async def test_hand_overs_and_a_drain_on_purpose_do_not_page(at):
    at.up()
    at.lead()
    for _ in range(2):  # Each gap lasts twice the longest delay.
        at.resign()
        await at.passes(2 * MINUTE, fires=[])
        at.lead()
        await at.passes(SCRAPE_S, fires=[])
    at.drain(("shop", "shop-a", 8500))
    at.resign(how="not_listed")
    await at.passes(4 * MINUTE, fires=[])
    at.check()


async def test_a_page_says_that_the_service_is_back_and_ends_with_a_dismissal(at):
    at.die("shop")
    await at.passes(MINUTE)
    at.up()
    await at.passes(MINUTE, fires=[DOWN])
    back = "was down, and is back; this alert resolves if it stays up for three minutes"
    at.says(DOWN, f"The service shop {back}", WHY)
    at.crash()
    await at.passes(MINUTE, fires=[DOWN])
    at.dismiss()
    await at.passes(MINUTE, fires=[])
    at.check()


async def test_a_short_outage_pages_nobody(at):
    at.die("shop")
    await at.passes(20, fires=[])
    at.up()
    await at.passes(4 * MINUTE, fires=[])
    at.check()


async def test_an_alert_keeps_its_first_owner(at):
    at.set_policy("shop", V1_ONLY)
    for owner in ("first", "second"):
        at.up(version="v2", metadata={"owner": owner})
        await at.passes(15, fires=[])
    at.up(version="v2", metadata={"runbook": "ask Bo"})
    await at.passes(MINUTE, fires=[f"{DOWN}@first"])
    cause = "is down for callers that follow policies: its policy leads to no instance"
    at.says(DOWN, f"The service shop {cause}", WHY, "first", "ask Bo")
    at.crash()
    await at.passes(MINUTE, fires=[f"{DOWN}@first"])
    at.check()


@pytest.mark.parametrize("has_callers", [True, False])
async def test_expired_previews_do_not_resolve_an_alert(at, has_callers):
    at.die("shop")
    if has_callers:
        at.watch()
    await at.passes(45)
    at.die(*(f"preview-{number}" for number in range(MAX_DOWN)))
    await at.passes(30, fires=[DOWN])
    await at.passes(15, fires=[DOWN, "RegistryOutagesLeftOut"])
    at.check()


async def test_a_page_says_that_many_went_down_together(at):
    at.up()
    at.die(*(f"other-{number}" for number in range(38)))
    at.lose()
    await at.passes(45)
    advice = "39 services went down within one minute: `registry doctor` looks for"
    advice += f" a common cause. {WHY}"
    at.says(DOWN, "The service shop is down: callers get no instance", advice)
    at.check()


def _maintenance(at):
    at.apply(SetMaintenance(service_id="shop-a", is_on=True, reason="disk", at_ms=1))
    at.lose()


def _drain(at):
    at.drain(("shop", "shop-a", 8500))
    at.lose()


def _one_look(at):
    at.leave()
    at.look()


def _scaled_to_zero(at):
    at.expect(0)
    at.lose()
    at.watch()


@pytest.mark.parametrize("end", [_maintenance, _drain, _one_look, _scaled_to_zero])
async def test_an_end_on_purpose_wakes_nobody(at, end):
    at.up()
    end(at)
    await at.passes(17 * MINUTE, fires=[])
    at.check()


async def test_a_caller_that_keeps_asking_for_a_finished_job_pages(at):
    at.up()
    at.leave()
    await at.passes(MINUTE, each=at.look)
    await at.passes(MINUTE, fires=[DOWN])
    at.check()


async def test_a_lost_instance_is_one_ticket_while_the_problem_changes(at):
    ticket = [f"{DEGRADED}@payments"]
    at.up(metadata={"owner": "payments"})
    at.up(one="b")
    at.lose(one="b")
    await at.passes(10 * MINUTE, fires=[])
    at.dismiss()
    at.expect(2)
    await at.passes(5 * MINUTE, fires=[], each=lambda: at.call(100, 6))
    await at.passes(12 * MINUTE, fires=ticket, each=lambda: at.call(100, 6))
    advice = "`registry why shop` says what is wrong, and what to do."
    summary = "The service shop is degraded: calls fail, too few"
    at.says(DEGRADED, summary, advice, "payments")
    at.expect(None)
    await at.passes(2 * MINUTE)
    await at.passes(5 * MINUTE, fires=[])
    at.check()


async def test_failing_calls_are_one_ticket_also_if_they_dip_below_the_limit(at):
    at.up()
    for turn in range(4):
        fires = [CALLS_FAIL] if turn >= 3 else []
        await at.passes(3 * MINUTE, fires=fires, each=lambda: at.call(100, 6))
        await at.passes(2 * MINUTE, fires=fires, each=lambda: at.call(100, 4))
    await at.passes(16 * MINUTE, fires=[CALLS_FAIL], each=lambda: at.call(100, 6))
    summary = "Calls to the service shop keep failing: 6% in the last minute"
    advice = "`registry why shop` names the callers with the most errors."
    at.says(CALLS_FAIL, summary, advice)
    await at.passes(5 * MINUTE)
    await at.passes(MINUTE, fires=[])
    at.check()


@pytest.mark.parametrize("is_failed_over", [False, True])
async def test_calls_that_all_get_5xx_are_one_page_in_three_minutes(at, is_failed_over):
    def calls(errors):
        at.link("shop")
        at.call(1, errors, server_errors=errors)

    work, fail = partial(calls, 0), partial(calls, 1)
    at.expect(1)
    if not is_failed_over:
        at.up()
    await at.passes(2 * MINUTE, fires=[], each=work)
    await at.passes(2 * MINUTE, each=fail)
    await at.passes(16 * MINUTE, fires=[DOWN], each=fail)
    down = "is down: its instances are listed, but nearly all calls fail"
    at.says(DOWN, f"The service shop {down}", WHY)
    await at.passes(MINUTE, fires=[DOWN], each=work)
    back = (
        "its calls failed; this alert resolves if that does not recur for three minutes"
    )
    at.says(DOWN, f"The service shop was down, as {back}", WHY)
    await at.passes(3 * MINUTE, fires=[DOWN], each=fail)
    await at.passes(4 * MINUTE, each=work)
    await at.passes(MINUTE, fires=[], each=work)
    at.check()


async def test_calls_that_all_hang_are_a_page_in_three_minutes(at):
    hang = partial(at.call, 2, 0, given_up=2, hung=2)
    at.up()
    await at.passes(MINUTE, fires=[], each=partial(at.call, 2, 0))
    await at.passes(2 * MINUTE, each=hang)
    await at.passes(MINUTE, fires=[DOWN], each=hang)
    down = "is down: its instances are listed, but nearly all calls fail"
    how = "callers give up 100% of them; most often: hung"
    at.says(
        DOWN, f"The service shop {down}; {how}", f"{ADVICE['service_may_wait']}. {WHY}"
    )
    at.check()


async def test_a_page_names_the_commonest_result(at):
    at.up()
    fail = partial(at.call, 9, 9, server_errors=9, results={"500": 9})
    await at.passes(3 * MINUTE, each=fail)
    down = "is down: its instances are listed, but nearly all calls fail"
    at.says(DOWN, f"The service shop {down}; most often: status 500", WHY)
    at.check()


async def test_a_slow_service_is_a_ticket_until_it_recovers(at):
    def call(ms):
        counts = counts_of("web>shop", [ms] * 20, 1_000 * STEP_S)
        at.apply(NoteTraffic(items=(counts,), at_ms=at.clock.wall_ms()))

    at.up(metadata=PAYMENTS)
    await at.passes(2 * MINUTE, fires=[], each=partial(call, 15))
    await at.passes(11 * MINUTE, fires=[], each=partial(call, 1_800))
    await at.passes(MINUTE, each=partial(call, 1_800))
    await at.passes(MINUTE, fires=[f"{SLOW}@payments"], each=partial(call, 1_800))
    summary = "The service shop is slow: p95 1.76s, usually 15.4ms"
    advice = "`registry why shop` says since when, and what to do."
    at.says(SLOW, summary, advice, "payments", *[PAYMENTS["runbook"]] * 2)
    await at.passes(4 * MINUTE, each=partial(call, 15))
    await at.passes(MINUTE, fires=[], each=partial(call, 15))
    at.check()


async def test_a_worse_version_is_a_ticket_and_no_page(at):
    at.up(version="v1")
    at.up(one="b", version="v2")
    calls = partial(at.call_versions, {"v1": 0, "v2": 15})
    await at.passes(14 * MINUTE, fires=[], each=calls)
    await at.passes(2 * MINUTE, each=calls)
    await at.passes(MINUTE, fires=[DEGRADED], each=calls)
    advice = "`registry why shop` says what is wrong, and what to do."
    at.says(DEGRADED, "The service shop is degraded: worse version", advice)
    at.check()


async def test_a_canary_that_was_rolled_back_makes_no_alert(at):
    at.up(version="v1")
    at.up(one="b", version="v2")
    now_ms = at.clock.wall_ms()
    for phase, pct, minutes in (("running", 10, 14), ("rolled_back", 0, 4)):
        split = (
            Share(Subset(version="v1"), 100 - pct),
            Share(Subset(version="v2"), pct),
        )
        release = Release("v2", ReleasePhase(phase), now_ms, at.clock.wall_ms())
        policy = Policy(routes=(Route(split=split),))
        at.apply(SetPolicy(name="shop", policy=policy, release=release, at_ms=now_ms))
        # Callers that ignore policies go on calling it.
        calls = partial(at.call_versions, {"v1": 0, "v2": 15})
        await at.passes(minutes * MINUTE, fires=[], each=calls)
    at.check()


async def test_a_rolling_deployment_of_ten_minutes_makes_no_ticket(at):
    at.expect(10)
    for old in range(10):
        at.up(one=old)
    for old in range(10):
        at.lose(one=old)
        await at.passes(MINUTE, fires=[], each=lambda: at.call(100, 10))
        at.up(one=old + 10)
    await at.passes(10 * MINUTE, fires=[], each=lambda: at.call(100, 0))
    at.check()


async def test_an_open_breaker_makes_no_second_ticket(at):
    at.up()
    at.up(one="b")
    at.set_breaker(("shop", "shop-b", 8500), BreakerState.OPEN)
    await at.passes(17 * MINUTE, fires=[])
    at.check()


async def test_a_ticket_covers_degraded_services_without_metrics(at):
    at.max_services = 0
    at.restart()
    at.expect(1)
    await at.passes(15 * MINUTE, fires=[])
    await at.passes(MINUTE, fires=["RegistryDegradedLeftOut"])
    at.check()


async def test_alerts_go_on_while_replicas_restart_and_the_leader_changes(at):
    at.up(metadata=PAYMENTS)
    at.lose()
    await at.passes(15, fires=[])
    at.faults = {"a": "gone"}
    await at.passes(15, fires=[])
    for at.leader, at.faults in [
        ("b", {"a": "starting", "b": "starting"}),
        ("", {"a": "gone", "b": "gone", "c": "cut off"}),
        ("", dict.fromkeys("abc", "gone")),
        ("c", dict.fromkeys("abc", "starting")),
        ("c", {}),
    ]:
        await at.passes(MINUTE, fires=[f"{DOWN}@payments"])
    at.dismiss()
    await at.passes(MINUTE, fires=[])
    at.check()


@pytest.mark.parametrize("fault", ["cut off", "lagging"])
@pytest.mark.parametrize("leader", [{}, {"a": "gone"}, {"a": "0.3.0", "b": "0.3.0"}])
async def test_a_replica_that_is_behind_neither_pages_nor_hides(at, fault, leader):
    at.die("shop")
    await at.passes(15)
    at.faults = leader | {"c": fault}
    at.dismiss()
    await at.passes(MINUTE, fires=[])
    at.faults = leader
    await at.passes(15)
    at.faults = leader | {"c": fault}
    at.die("shop")
    await at.passes(30, fires=[])
    await at.passes(30, fires=[DOWN])
    at.check()


async def test_an_outage_pages_once_during_an_upgrade_from_0_3_0(at):
    at.faults = dict.fromkeys("abc", "0.3.0")
    at.up(metadata=PAYMENTS)
    at.lose()
    await at.passes(30, fires=[])
    await at.passes(30, fires=[DOWN])
    at.says(DOWN, "The service shop is down: callers get no instance", WHY)
    for replica in "cba":
        del at.faults[replica]
        await at.passes(30, fires=[DOWN])
    at.check()


async def test_a_leader_of_0_3_0_does_not_end_an_alert_that_it_cannot_know(at):
    at.up(version="v2")
    at.set_policy("shop", V1_ONLY)
    await at.passes(30)
    at.leader, at.faults = "b", {"b": "0.3.0"}
    await at.passes(MINUTE, fires=[DOWN])
    at.check()


async def test_alerts_end_when_the_cluster_is_no_longer_scraped(at):
    at.die("shop")
    await at.passes(MINUTE)
    at.faults = dict.fromkeys("abc", "gone")
    await at.passes(16 * MINUTE, fires=[DOWN])
    at.faults = dict.fromkeys("abc", "removed")
    await at.passes(14 * MINUTE, fires=[DOWN])
    await at.passes(MINUTE)
    await at.passes(MINUTE, fires=[])
    at.check()


async def test_a_service_keeps_its_owner_if_the_targets_have_that_label(at):
    at.owner_of_targets = "platform"
    at.up(metadata=PAYMENTS)
    at.lose()
    await at.passes(30)
    await at.passes(30, fires=[f"{DOWN}@payments"])
    at.check()


async def test_another_cluster_in_the_same_job_hides_no_outage(at):
    target = f'job="{JOB}",instance="other"'
    at.others = {
        f"registry_raft_is_leader{{{target}}}": 1,
        f"registry_raft_caught_up{{{target}}}": 1,
        f"registry_raft_applied_index{{{target}}}": 1_000_000,
        f'registry_services_in_state{{{target},state="down"}}': 0,
    }
    at.die("shop")
    await at.passes(30)
    await at.passes(30, fires=[DOWN])
    at.check()


async def test_a_failover_is_a_ticket_and_pages_when_its_link_falls_silent(at):
    at.link("shop")
    at.up(metadata=PAYMENTS)
    at.lose()
    await at.passes(5 * MINUTE, fires=[], each=at.link)
    ticket, url = f"{FAILED_OVER}@payments", PAYMENTS["runbook"]
    await at.passes(SCRAPE_S, fires=[ticket], each=at.link)
    advice = "`registry why shop` says what has happened to its instances here."
    summary = "The service shop is failed over to west"
    at.says(FAILED_OVER, summary, advice, "payments", url, url)
    await at.passes(MINUTE)
    await at.passes(SCRAPE_S, fires=[f"{DOWN}@payments", ticket])
    broken = "the link to the datacenter that takes its calls is broken"
    summary = f"The service shop is down here, and {broken}"
    at.says(DOWN, summary, WHY, "payments", url, url)
    at.check()


async def test_a_failover_pages_while_callers_get_nothing(at):
    def ask():
        at.link()
        at.look()

    at.link("shop")
    at.up()
    at.leave()
    await at.passes(MINUTE, each=ask)
    await at.passes(5 * MINUTE, fires=[DOWN], each=ask)
    at.says(DOWN, "The service shop is down: callers get no instance", WHY)
    await at.passes(3 * MINUTE + SCRAPE_S, each=at.link)
    await at.passes(MINUTE, fires=[], each=at.link)
    at.check()


async def test_a_promotion_leaves_time_to_replace_the_retired_instances(at):
    at.expect(2)
    at.up(version="v1")
    at.up(one="b", version="v2")
    pcts = {"v2": 100, "v1": 0, "": 0}
    split = tuple(Share(Subset(version=v), pct) for v, pct in pcts.items())
    at.set_policy("shop", Policy(routes=(Route(split=split),)))
    await at.passes(15 * MINUTE, fires=[])
    await at.passes(SCRAPE_S, fires=[DEGRADED])
    at.up(one="c", version="v2")
    await at.passes(SCRAPE_S, fires=[])
    at.check()


async def test_many_failovers_share_one_ticket(at):
    names = ["shop", *(f"other{n}" for n in range(19))]
    at.link(*names)
    at.die(*names)
    await at.passes(5 * MINUTE, each=at.link)
    await at.passes(SCRAPE_S, fires=["RegistryManyFailedOver"], each=at.link)
    at.check()


async def test_a_failover_of_cut_off_instances_pages_only_with_a_silent_link(at):
    at.link("shop")
    at.up()
    breaker = BreakerSettings(max_ejection_pct=100, min_healthy=0)
    at.set_policy("shop", Policy(breaker=breaker))
    at.set_breaker(("shop", "shop-a", 8500), BreakerState.OPEN)
    found, series = await at.scrape(), 'registry_service_instances{service_name="shop"'
    assert [found[f'{series},kind="{k}"}}'] for k in ("listed", "cut_off")] == [0, 1]
    await at.passes(5 * MINUTE, fires=[], each=at.link)
    await at.passes(2 * MINUTE)
    await at.passes(SCRAPE_S, fires=[DOWN, FAILED_OVER])
    at.check()


async def test_a_victim_still_pages_and_names_its_likely_cause(at):
    at.up(), at.up("stock")
    key = "stock", "itself", "shop"
    noted = (Dependency(key, "", ("watch",), 1),)
    at.apply(
        NoteCallers(replica="a", expected=0, steady_ms=0, dependencies=noted, at_ms=1)
    )
    at.lose("stock")

    def fail():
        at.call(100, 100, server_errors=100)
        counts = CallCounts(key, STEP_S * 1_000, 100, 100)
        at.apply(NoteTraffic(items=(counts,), at_ms=at.clock.wall_ms()))

    await at.passes(3 * MINUTE, each=fail)
    at.says(
        DOWN,
        "The service shop is down: its instances are listed, but nearly all calls fail",
        f"Its likely cause is the service stock. {WHY}",
        cause="stock",
    )
    at.check()
