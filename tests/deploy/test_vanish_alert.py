"""promtool plays `RegistryServicesVanish`, on series from the registry's own code."""

import pytest

from registry.state.catalog.commands import SCHEMA, SetMaintenance
from tests.deploy.promtool import alerts, play
from tests.support.service_metrics import Platform

pytestmark = pytest.mark.slow

ALERT = "RegistryServicesVanish"
TOTALS = ("registry_instances_failed", "registry_services_unserved")
NAMES = [f"other-{number}" for number in range(5)]


class Fleet(Platform):
    """Scrapes three replicas once a minute. No service has series of its own."""

    def __init__(self, folder, schema=SCHEMA):
        super().__init__(max_services=0, schema=schema)
        self._folder = folder
        self.leader = "a"
        # By replica: gone, cut off or 0.3.0.
        self.faults = {}
        self._scrapes, self._known, self._firing = [], {}, {}

    def start(self, count, name="shop", **more):
        for one in range(count):
            self.up(name, one, **more)

    def end(self, how, count, name="shop"):
        for one in range(count):
            how(self, name, one)

    async def passes(self, minutes, *, fires=False, each=lambda: None):
        for _ in range(minutes):
            each()
            self.wait(10)
            self._firing[len(self._scrapes)] = fires
            self._scrapes.append(await self._scrape_all())
            self.wait(50)

    async def pages(self, each=lambda: None):
        await self.passes(2, each=each)
        await self.passes(2, fires=True, each=each)

    async def _scrape_all(self):
        scraped, found = await self.scrape(), {}
        now = {name: scraped[name] for name in TOTALS if name in scraped}
        now["registry_services_in_state"] = 1
        for replica in "abc":
            fault = self.faults.get(replica)
            if fault != "cut off":
                self._known[replica] = ({} if fault == "0.3.0" else now) | {
                    "registry_services_healthy": self.catalog.instances.healthy,
                    "registry_raft_applied_index": self.index,
                }
            shown = self._known[replica] | {
                "up": 1,
                "registry_raft_caught_up": 1,
                "registry_raft_is_leader": int(replica == self.leader),
                "registry_raft_contact_age_seconds": 60 * (fault == "cut off"),
            }
            for name, value in ({"up": 0} if fault == "gone" else shown).items():
                found[f'{name}{{job="service-registry",instance="{replica}"}}'] = value
        return found

    def check(self, says=""):
        """``says``: how the summary ends at the last scrape."""
        scrapes = self._scrapes
        firing = f'count(ALERTS{{alertname="{ALERT}", alertstate="firing"}})'
        test = {
            "interval": "1m",
            "input_series": [
                {
                    "series": series,
                    "values": " ".join(str(s.get(series, "stale")) for s in scrapes),
                }
                for series in sorted(set().union(*scrapes))
            ],
            "promql_expr_test": [
                {
                    "expr": firing,
                    "eval_time": f"{minute}m",
                    "exp_samples": [{"labels": "{}", "value": 1}] * fires,
                }
                for minute, fires in self._firing.items()
            ],
        }
        if says:
            summary = (
                f"30 % of the healthy instances have gone within ten minutes{says}"
            )
            expected = {
                "exp_labels": {"job": "service-registry", "severity": "page"},
                "exp_annotations": alerts()[ALERT]["annotations"]
                | {"summary": summary},
            }
            last = {"eval_time": f"{len(scrapes) - 1}m", "alertname": ALERT}
            test["alert_rule_test"] = [last | {"exp_alerts": [expected]}]
        play([test], self._folder, interval="1m", only="registry:|Vanish")


async def _running(folder):
    """Return 40 instances that Prometheus has seen for more than ten minutes."""
    fleet = Fleet(folder)
    fleet.start(30)
    for name in NAMES:
        fleet.start(2, name)
    await fleet.passes(11)
    return fleet


def _unhealthy(at, name, one):
    at.checked(f"{name}-{one}", "unhealthy", "check_failed: 503")


def _drained(at, name, one):
    at.drain((name, f"{name}-{one}", 8500))
    at.lose(name, one)


def _in_maintenance(at, name, one):
    at.apply(SetMaintenance(service_id=f"{name}-{one}", is_on=True, at_ms=1))


FAILURES = [Fleet.lose, Fleet.crash, _unhealthy]


@pytest.mark.parametrize("how", [Fleet.leave, _drained, _in_maintenance])
async def test_an_orderly_end_wakes_nobody(tmp_path, how):
    at = await _running(tmp_path)
    at.end(how, 20)
    await at.passes(12)
    at.check()


@pytest.mark.parametrize("how", FAILURES)
async def test_mass_loss_pages_also_if_enough_are_left(tmp_path, how):
    at = await _running(tmp_path)
    at.expect(2)
    at.end(how, 13)
    await at.pages()
    at.check(": they have failed, or callers miss them")


@pytest.mark.parametrize("how", FAILURES)
async def test_jobs_may_end_in_any_way(tmp_path, how):
    at = await _running(tmp_path)
    at.expect(0)
    at.end(how, 30)
    await at.passes(4)
    at.check()


async def test_old_and_few_failures_do_not_make_a_scale_down_page(tmp_path):
    at = await _running(tmp_path)
    at.start(20, "broken")
    at.end(_unhealthy, 20, "broken")
    await at.passes(11)
    at.end(Fleet.leave, 20)
    at.end(Fleet.lose, 1, NAMES[0])
    await at.passes(4, each=lambda: at.call(100, 50))
    at.check()


async def test_two_losses_in_a_small_cluster_wake_nobody(tmp_path):
    at = Fleet(tmp_path)
    at.start(5)
    await at.passes(11)
    at.end(Fleet.lose, 2)
    await at.passes(4)
    at.check()


@pytest.mark.parametrize("may_be_empty", [False, True])
async def test_a_scale_down_pages_if_calls_to_many_services_fail(
    tmp_path, may_be_empty
):
    at = await _running(tmp_path)

    def calls_fail():
        for name in NAMES:
            at.call(100, 50, name)

    at.end(Fleet.leave, 20)
    for name in NAMES:
        at.leave(name, 0)
        at.expect(0 if may_be_empty else None, name)
    await at.passes(2, each=calls_fail)
    await at.passes(2, fires=not may_be_empty, each=calls_fail)
    at.check()


async def test_a_replaced_catalog_pages_once_a_caller_asks(tmp_path):
    at = await _running(tmp_path)
    Platform.__init__(at)
    await at.passes(3)
    at.ask_for_unknown("shop")
    await at.pages()
    at.check()


async def test_it_is_one_page_while_leaders_change_and_all_replicas_are_down(tmp_path):
    at = await _running(tmp_path)
    at.faults = {"c": "cut off"}
    at.end(Fleet.lose, 20)
    await at.passes(1)
    at.leader, at.faults = "", {"a": "gone", "b": "gone", "c": "cut off"}
    await at.passes(1)
    await at.passes(1, fires=True)
    at.leader, at.faults = "b", {"a": "gone"}
    await at.passes(1, fires=True)
    at.faults = dict.fromkeys("abc", "gone")
    await at.passes(20, fires=True)
    at.faults = {}
    await at.passes(12)
    at.check()


async def test_mass_loss_pages_after_all_replicas_were_down(tmp_path):
    at = await _running(tmp_path)
    at.faults = dict.fromkeys("abc", "gone")
    await at.passes(20)
    at.faults = {}
    at.end(Fleet.lose, 20)
    await at.pages()
    at.check()


@pytest.mark.parametrize("old", ["abc", "a", ""])
async def test_mass_loss_pages_before_an_upgrade_is_finalized(tmp_path, old):
    at = Fleet(tmp_path, schema=11)
    at.faults = dict.fromkeys(old, "0.3.0")
    at.start(30)
    await at.passes(11)
    at.end(Fleet.crash, 20)
    await at.pages()
    at.check("; failures are not counted yet, so this may be a scale-down")
