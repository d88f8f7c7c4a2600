"""A catalog in which time passes, and the metrics of its services."""

from dataclasses import replace

from bench.fakes.clock import FakeClock
from bench.fakes.consensus import LEADING, FakeConsensus
from bench.fakes.context import replica_context
from registry.diagnosis.service_states.series import ServiceSeries
from registry.model import Copy
from registry.routing.canaries.versions import Versions
from registry.routing.traffic.meter import TrafficMeter
from registry.state.catalog.commands import (
    SCHEMA,
    CallCounts,
    Dependency,
    Deregister,
    Dismiss,
    Expect,
    Lapse,
    NoteCallers,
    NoteLooks,
    NoteTraffic,
    NoteVersions,
    ReportSync,
    ServiceCounts,
    SyncReport,
    VersionCounts,
)
from registry.state.catalog.expiring import Retention
from registry.telemetry.metrics import services_text
from tests.support.catalog_driver import CatalogDriver
from tests.support.leading import end_lead, lead


class Platform(CatalogDriver):
    """The instance `a` of `shop` has the id and the host `shop-a`."""

    def __init__(self, max_services=500, schema=SCHEMA):
        super().__init__(schema=schema)
        self.clock, self.view = FakeClock(), LEADING
        self.max_services = max_services
        consensus = FakeConsensus(self.machine, self.clock)
        self.context = replica_context(
            self.machine, consensus, self.clock, None, view=lambda: self.view
        )
        self._traffic = TrafficMeter(self.context)
        self.versions = Versions(self.context, self._traffic, "round_robin")
        self._positions = []
        self.restart()

    def restart(self, *, caught_up=True):
        self.view = replace(LEADING, caught_up=caught_up)
        self._series = ServiceSeries(self.context, self.versions, self.max_services)

    async def scrape(self, *, with_details=True):
        """Return the values by series."""
        samples = await self._series.samples(with_details=with_details)
        text = await services_text(samples, self.context.pacer.lane("metrics"))
        lines = (line for line in text.decode().splitlines() if line[0] != "#")
        return {k: float(v) for k, v in (line.rsplit(" ", 1) for line in lines)}

    def wait(self, seconds):
        """End old records meanwhile, as the leader does."""
        self._positions.append((self.clock.now_s(), self.position))
        self.clock.advance(seconds)
        for term in filter(None, Retention):
            then_s = self.clock.now_s() - term
            last = max((p for at_s, p in self._positions if at_s <= then_s), default=0)
            if 0 < self.catalog.oldest_of(term) <= last:
                self._now(Lapse, term_seconds=term, before=last + 1)

    def up(self, name="shop", one="a", **more):
        key = f"{name}-{one}"
        self.register(key, name, key, at_ms=self.clock.wall_ms(), **more)

    def leave(self, name="shop", one="a"):
        self._now(Deregister, service_id=f"{name}-{one}")

    def crash(self, name="shop", one="a"):
        self._now(Deregister, service_id=f"{name}-{one}", crashed="exit code 3")

    def lose(self, name="shop", one="a"):
        self.expire(f"{name}-{one}", at_ms=self.clock.wall_ms())

    def die(self, *names):
        for name in names:
            self.up(name)
            self.lose(name)

    def link(self, *names):
        """Renew the link to the west, and copy one instance of each service."""
        record = self.catalog.syncs.records.get("@west")
        report = SyncReport(
            kind="datacenter", holder="link", ttl_seconds=3600, failover=("*",)
        )
        expected = record.position if record else 0
        self._now(ReportSync, name="@west", report=report, expected=expected)
        fence = (self.catalog.syncs.records["@west"].term, 0)
        for name in names:
            copy = {"copy": Copy("@west", "west", "1", ""), "fence": fence}
            remote = f"{name}@west"
            self.register(
                remote, remote, "10.1.0.1", ttl_seconds=0, is_separate=True, **copy
            )

    def lead(self, name="shop", one="a"):
        lead(self, name, f"{name}-{one}", self.clock.wall_ms())

    def resign(self, name="shop", how="released"):
        end_lead(self, name, how, self.clock.wall_ms())

    def expect(self, instances, name="shop"):
        self._now(Expect, name=name, instances=instances)

    def dismiss(self, name="shop"):
        outage = self.catalog.outages.get(name)
        last = outage.position if outage else self.catalog.setbacks.last_failure(name)
        self._now(Dismiss, name=name, expected=last)

    def look(self, name="shop"):
        self._now(NoteLooks, looks=((name, self.index),))

    def watch(self, name="shop"):
        caller = Dependency((name, "itself", "web"), "", ("watch",), 1)
        self._now(
            NoteCallers, replica="a", expected=0, steady_ms=0, dependencies=(caller,),
            missed=((name, self.index),),
        )  # fmt: skip

    def ask_for_unknown(self, name):
        caller = Dependency((name, "itself", "web"), "", ("read",), 1, is_unknown=True)
        self._now(
            NoteCallers, replica="a", expected=0, steady_ms=0, dependencies=(caller,)
        )

    def call(self, calls, errors, name="shop", **kinds):
        """Report the calls of five seconds, each of 38.3 ms."""
        key = (name, "itself", "web")
        counts = CallCounts(key, 5000, calls, errors, {20: calls}, **kinds)
        self._now(NoteTraffic, items=(counts,))

    def call_versions(self, errors_by_version, name="shop"):
        """Report 500 calls of each version in five seconds, each of 38.3 ms."""
        release = self.catalog.policies.release(name)
        each = (
            VersionCounts(v, 500, n, {20: 500}, 500)
            for v, n in errors_by_version.items()
        )
        counts = ServiceCounts(name, 5000, release.step_ms if release else 0, (*each,))
        self._now(NoteVersions, versions=(counts,), instances=())

    def _now(self, command, **fields):
        self.apply(command(at_ms=self.clock.wall_ms(), **fields))
