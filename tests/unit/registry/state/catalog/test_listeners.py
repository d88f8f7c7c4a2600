"""Listeners get every change when it is applied."""

import msgspec
import pytest

from registry.model import BreakerState, ServiceId, ServiceName, Status
from registry.state.catalog.commands import (
    Counts,
    Heard,
    Key,
    Opinion,
    Outcomes,
    PickReport,
    ProbeOpinion,
    Register,
    Suspect,
    Suspicion,
)
from registry.state.catalog.event_log import CatalogEvent
from registry.state.catalog.machine import Listener
from registry.state.catalog.outcomes import Code
from registry.state.catalog.policies.policy import Policy
from tests.support.catalog_driver import CHECK, KEY, T0_MS, CatalogDriver

ELSEWHERE = (ServiceName("web"), "web-2", 8500)


class Recorder(Listener):
    """A ``Listener`` that records all calls."""

    def __init__(self, log: CatalogDriver) -> None:
        self.changes: list[list[Key]] = []
        self.talk: list[tuple[int, Suspect | Opinion | Outcomes]] = []
        self.calls: list[str] = []
        log.machine.listen(self)

    def restored(self) -> None:
        self.calls.append("restored")

    def policy_changed(self, name: ServiceName) -> None:
        self.calls.append(f"policy of {name}")

    def applied(self, index: int, events: list[CatalogEvent]) -> None:
        self.calls.append(f"applied {index}")

    def changed(self, keys: list[Key]) -> None:
        """See Listener."""
        self.changes.append(keys)
        self.calls.append("changed")

    def suspected(self, position: int, command: Suspect) -> None:
        """See Listener."""
        self.talk.append((position, command))

    def opined(self, position: int, command: Opinion) -> None:
        """See Listener."""
        self.talk.append((position, command))

    def heard(self, position: int, command: Outcomes) -> None:
        """See Listener."""
        self.talk.append((position, command))

    def keys(self) -> list[Key]:
        """Return the instances that changed since the last call."""
        keys = [key for keys in self.changes for key in keys]
        self.changes.clear()
        return keys


def test_listeners_get_every_change_of_an_instance() -> None:
    log = CatalogDriver()
    recorder = Recorder(log)
    log.register("a", check=CHECK)
    assert recorder.changes == [[KEY]]
    recorder.keys()

    for change in (
        lambda: log.register("a", check=CHECK),
        lambda: log.expire("a"),
        lambda: log.renew("a"),
        log.drain,
        lambda: log.set_status("a", Status.UNHEALTHY),
        log.undrain,
        lambda: log.deregister("a"),
    ):
        change()
        assert recorder.keys() == [KEY]


def test_listeners_get_the_changes_of_an_entry_together() -> None:
    log = CatalogDriver()
    recorder = Recorder(log)
    for place, port in enumerate((8500, 8501, 8500)):
        service_id = ServiceId(f"{place}")
        command = Register(
            service_id=service_id,
            name=KEY[0],
            host=KEY[1],
            port=port,
            at_ms=T0_MS,
            ttl_seconds=300.0,
        )
        log.machine.apply((1 << 8) + place, msgspec.msgpack.encode(command))
    assert recorder.changes == []
    log.machine.applied(1)
    log.machine.applied(2)

    other = (KEY[0], KEY[1], 8501)
    assert recorder.changes == [[KEY, other, KEY]]


def test_a_move_counts_as_a_change_of_two_instances() -> None:
    log = CatalogDriver()
    log.register("a")
    recorder = Recorder(log)
    log.register("a", host="web-2")

    assert sorted(recorder.keys()) == [KEY, ELSEWHERE]


def test_listeners_do_not_get_renewals_and_refusals() -> None:
    log = CatalogDriver()
    log.register("a")
    recorder = Recorder(log)
    log.renew("a")
    log.set_status("a", Status.HEALTHY)
    log.register("a", name="api")
    log.undrain()

    assert recorder.keys() == []


def test_listeners_get_drains_of_absent_instances() -> None:
    log = CatalogDriver()
    log.register("a")
    log.drain()
    log.deregister("a")
    recorder = Recorder(log)
    log.drain()
    assert recorder.keys() == [KEY]
    log.forget(before=log.position + 1)
    assert recorder.keys() == [KEY]


def test_suspicions_and_opinions_only_reach_the_listeners() -> None:
    log = CatalogDriver()
    log.register("a", check=CHECK)
    recorder, before = Recorder(log), log.snapshot()[1:]
    a, generation = ServiceId("a"), log.generation("a")
    suspect = Suspect(items=(Suspicion(a, generation),), replica="r1", at_ms=T0_MS)
    assert log.apply(suspect).code is Code.OK
    verdict = ProbeOpinion(a, generation, passed=True, cause="")
    opinion = Opinion(items=(verdict,), replica="r2", suspect=512, at_ms=T0_MS)
    assert log.apply(opinion).code is Code.OK

    assert recorder.talk == [(512, suspect), (768, opinion)]
    assert recorder.changes == []
    assert log.snapshot()[1:] == before


def test_outcomes_of_calls_only_reach_the_listeners() -> None:
    log = CatalogDriver()
    log.register("a")
    recorder, before = Recorder(log), log.snapshot()[1:]
    heard = Heard(KEY, 0, "10.0.0.9", Counts(ok=3, errors=2, trailing=2))
    report = PickReport("b.1.7", "timeout", 30_000.0)
    told = Outcomes(replica="a", items=(heard,), picks=(report,), at_ms=T0_MS)

    assert log.apply(told).code is Code.OK
    assert recorder.talk == [(512, told)]
    assert recorder.changes == []
    assert log.snapshot()[1:] == before


def test_listeners_get_changes_of_breakers_and_policies() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", host="web-2")
    recorder = Recorder(log)
    log.set_breaker(KEY, BreakerState.OPEN)
    assert recorder.keys() == [KEY]
    log.set_policy("web", Policy())
    assert recorder.keys() == [KEY, ELSEWHERE]
    log.set_policy("absent", Policy())
    assert recorder.keys() == []


def test_a_policy_is_announced_first_and_also_without_instances() -> None:
    log = CatalogDriver()
    log.register("a")
    recorder = Recorder(log)
    log.set_policy("web", Policy())
    log.set_policy("absent", Policy())
    log.set_policy("absent", None)
    log.set_policy("absent", None)

    assert recorder.calls == [
        *("policy of web", "changed", "applied 2"),
        *("policy of absent", "applied 3"),
        *("policy of absent", "applied 4"),
        "applied 5",
    ]


@pytest.mark.parametrize("by_snapshot", [False, True])
def test_a_panic_changes_the_instances_that_it_lists(by_snapshot: bool) -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", host="web-2")
    log.set_breaker(KEY, BreakerState.OPEN)
    recorder = Recorder(log)
    log.deregister("b")
    assert recorder.keys() == [ELSEWHERE, KEY]
    log.register("c", "db")
    assert recorder.keys() == [("db", *KEY[1:])]

    if by_snapshot:
        former, log = log, CatalogDriver()
        log.index, recorder = former.index, Recorder(log)
        list(log.machine.restore(iter(former.snapshot())))
    log.register("b", host="web-2")
    assert recorder.keys() == [ELSEWHERE, KEY]


def test_listeners_are_told_of_a_snapshot_and_remain_after_it() -> None:
    log = CatalogDriver()
    log.register("a")
    recorder = Recorder(log)
    for _ in log.machine.restore(iter(log.snapshot())):
        assert recorder.calls == []
    assert recorder.calls == ["restored"]
    log.deregister("a")

    assert recorder.keys() == [KEY]


def test_a_listener_must_say_what_it_does_after_a_snapshot() -> None:
    class Forgetful(Listener):
        def changed(self, keys: list[Key]) -> None:
            pass

    with pytest.raises(TypeError, match="restored"):
        Forgetful()  # type: ignore[abstract]
