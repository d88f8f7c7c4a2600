"""Tells the catalog what happens to the service "web", in a few words."""

from types import SimpleNamespace

from registry.diagnosis.service_states.verdict import verdict_of
from registry.model import BreakerState, Status
from registry.routing.traffic.failing_calls import FailingCalls
from registry.routing.traffic.meter import Calls
from registry.state.catalog.commands import (
    SCHEMA,
    Dependency,
    Deregister,
    Dismiss,
    Expect,
    Lapse,
    NoteCallers,
    NoteLooks,
    SetMaintenance,
    SetStatus,
)
from registry.state.catalog.expiring import Retention
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from registry.state.catalog.rules import SchemaOf
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.support.leading import end_lead, lead
from tests.support.oracles import catalog_invariants

V1, V2 = Subset(version="v1"), Subset(version="v2")


class Story(CatalogDriver):
    """Each step is a method, and takes what follows a colon: mostly an instance."""

    now_ms, calls = T0_MS, Calls()

    def tell(self, story):
        for step in story.split():
            verb, *words = step.split(":")
            getattr(self, f"_{verb}")(*words)
            catalog_invariants.check(self.machine.state)
        return self

    def verdict(self):
        return verdict_of(
            self.catalog,
            SimpleNamespace(
                traffic=SimpleNamespace(
                    failed=lambda _: self.calls, failing=FailingCalls()
                ),
                comparisons=SimpleNamespace(worse=lambda _: ()),
                slowdowns=SimpleNamespace(of=lambda _: None),
            ),
            "web",
            now_ms=0,
        )

    def said(self):
        verdict = self.verdict()
        return " ".join([verdict.health, *(one.code for one in verdict.problems)])

    def _up(self, one="a", **more):
        self.register(one, host=one, at_ms=self.now_ms, **{"version": "v2"} | more)

    def _starting(self, one="a"):
        self._up(one, initial_status=Status.STARTING)

    def _v1(self, one):
        self._up(one, version="v1")

    def _declaring(self, number, one="a"):
        self._up(one, metadata={"registry-expect": number})

    def _leave(self, one="a"):
        self.deregister(one, at_ms=self.now_ms)

    def _expire(self, one="a"):
        self.expire(one, at_ms=self.now_ms)

    def _beside(self, one, **more):
        """Register with another id at the address of a."""
        self.register(one, host="a", at_ms=self.now_ms, version="v2", **more)

    def _apart(self, one):
        self._beside(one, is_separate=True)

    def _beat(self, one="a"):
        self.renew(one, at_ms=self.now_ms)

    def _crash(self, one="a"):
        self.apply(Deregister(service_id=one, crashed="code 3", at_ms=self.now_ms))

    def _fail(self, one="a"):
        self.checked(one, Status.UNHEALTHY, "check_failed: 503", at_ms=self.now_ms)

    def _pod(self, one="a"):
        self._up(one, health_endpoint="/health")

    def _silent(self, one="a", ago_s=None):
        """Its check gets no answer; ``ago_s`` says when it last passed."""
        self.apply(
            SetStatus(
                schema=2, service_id=one, generation=self.generation(one),
                status=Status.UNHEALTHY, cause="check_failed: connect refused (3 of 3)",
                by_check=True, at_ms=self.now_ms,
                alive_ms=self.now_ms - 1000 * int(ago_s) if ago_s else 0,
            )
        )  # fmt: skip

    def _die(self, one="a", ago_s=None):
        self._silent(one, ago_s)
        self._expire(one)

    def _wait(self, seconds):
        self.now_ms += 1000 * int(seconds)

    def _pass(self, one="a"):
        self.checked(one, Status.HEALTHY, "check_passed", at_ms=self.now_ms)

    def _drain(self, one="a"):
        self.drain(("web", one, 8500))

    def _undrain(self, one="a"):
        self.undrain(("web", one, 8500))

    def _maintain(self, one="a"):
        self.apply(SetMaintenance(service_id=one, is_on=True, reason="disk", at_ms=1))

    def _open(self, one="a"):
        self.set_breaker(("web", one, 8500), BreakerState.OPEN)

    def _force(self, one="a"):
        self.set_breaker(("web", one, 8500), BreakerState.FORCED_OPEN)

    def _look(self, times="1"):
        for _ in range(int(times)):
            self.apply(NoteLooks(looks=(("web", self.index),), at_ms=self.now_ms))

    def _watch(self):
        caller = Dependency(("web", "itself", "proxy"), "", ("watch",), 1)
        self.apply(
            NoteCallers(
                replica="a", expected=0, steady_ms=0, dependencies=(caller,),
                missed=(("web", self.index),), at_ms=1,
            )
        )  # fmt: skip

    def _expect(self, number=None):
        self.apply(Expect(name="web", instances=number and int(number), at_ms=1))

    def _lead(self, one="a"):
        lead(self, "web", one, self.now_ms)

    def _resign(self, how="released"):
        end_lead(self, "web", how, self.now_ms)

    def dismissal(self):
        outage = self.catalog.outages.get("web")
        last = outage.position if outage else self.catalog.setbacks.last_failure("web")
        return Dismiss(name="web", expected=last, at_ms=1)

    def _dismiss(self):
        self.apply(self.dismissal())

    def _after(self, length):
        self.now_ms += 1000 * Retention[length.upper()]
        for term in Retention:
            if 0 < term <= Retention[length.upper()]:
                self.apply(Lapse(term_seconds=term, before=self.position + 1, at_ms=1))

    def _errors(self, errors, total):
        self.calls = Calls(int(total), int(errors))

    def _policy(self, kind):
        routes = {
            "canary": (Route({"beta": "1"}, V1), Route(subset=V2)),
            "leader": (Route(subset=Subset(tags=("leader",))),),
            "split": (Route(split=(Share(V1, 90), Share(V2, 10))),),
        }.get(kind, (Route(subset=V1),))
        self.set_policy("web", Policy(routes=routes, failover=("spare",)))

    def _spare(self):
        self.register("spare", "spare")

    def _restore(self):
        list(self.machine.restore(iter(self.snapshot())))

    def _old(self):
        self.machine.agreed(SchemaOf.outages)

    def _released(self):
        self.machine.agreed(SchemaOf.replacements - 1)

    def _finalize(self):
        self.machine.agreed(SCHEMA)


CRASHING = "up crash up crash up crash"
