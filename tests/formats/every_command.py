"""Random commands of every type, with the names and ids that rules can confuse."""

from random import Random
from typing import Any

from msgspec.structs import replace

from registry.model import Check, Copy, OtherProbe
from registry.state.catalog import commands
from registry.state.catalog.causes.cause_texts import POD_STARTS
from registry.state.catalog.commands import AnyCommand, Fence
from registry.state.catalog.indexes import STANDS_FOR
from registry.state.catalog.machine import CatalogMachine
from tests.support.random_commands import IDS, NAMES, RandomCommands

# DNS, Consul and Eureka take these for "web", "db" or one of their tags.
SIMILAR_NAMES = ("Web", "WEB", "DB", "primary.db", "Primary.DB", "web.db", "db.web")
SYNCS = ("pods", "Pods", "vms.eu")
LENIENT_CHECKS = (
    Check("tcp", is_lenient=True),
    Check(path="/health", is_lenient=True, other=OtherProbe("tcp", 9, "")),
)


class EveryCommand(RandomCommands):
    """Adds syncs, lenient checks, substitutes, and the commands that change nothing."""

    def __init__(self, machine: CatalogMachine, random: Random) -> None:
        super().__init__(machine, random)
        self._kinds |= {
            self._register_similar: 4,
            self._register_over_tombstone: 3,
            self._register_lenient: 1,
            self._register_substitute: 1,
            self._deregister_own: 1,
            self._report_sync: 2,
            self._copy: 4,
            self._end_copies: 1.2,
            self._end_sync: 0.5,
            self._reserve_names: 1,
            self._release_name: 0.5,
            self._count_calls: 0.6,
            self._shipped: 0.3,
        }

    def _name(self) -> str:
        return self._pick(self._pick((NAMES, SIMILAR_NAMES)))

    def _register_similar(self) -> AnyCommand:
        command = self._pick((self._register_new, self._register_separate))()
        tags = self._pick(((), ("primary",), ("Primary", "web")))
        return replace(command, name=self._name(), tags=tags)

    def _register_over_tombstone(self) -> AnyCommand:
        state = self._machine.state
        ended = [*state.tombstones.gone.entries, *state.tombstones.ended.entries]
        command = self._pick((self._register_new, self._register))()
        return replace(command, service_id=self._pick(ended or IDS), name=self._name())

    def _register_lenient(self) -> AnyCommand:
        return replace(self._register(), check=self._pick(LENIENT_CHECKS), checks=())

    def _register_substitute(self) -> AnyCommand:
        wanted = self._pick(IDS[:3])
        return replace(
            self._register_separate(),
            service_id=f"{wanted}~{self._pick('ab')}",
            annotations=((STANDS_FOR, wanted),),
        )

    def _deregister_own(self) -> AnyCommand:
        name = self._pick(NAMES)
        return commands.Deregister(service_id=self._id(), name=name, at_ms=0)

    def _sync(self) -> str:
        return self._pick([*self._machine.state.syncs.records, self._pick(SYNCS)])

    def _reported_at(self, sync: str) -> int:
        record = self._machine.state.syncs.records.get(sync)
        return record.position - self._chance(0.1) if record else 0

    def _fence(self, sync: str) -> Fence:
        record = self._machine.state.syncs.records.get(sync)
        if record is None:
            return (1, 1)
        step = record.step + self._pick((-1, 0, 1, 1, 1, 1))
        return (record.term - self._chance(0.05), step)

    def _report_sync(self) -> AnyCommand:
        sync, pick = self._sync(), self._pick
        problems: dict[str, Any] = {
            "source_error": "refused",
            "source_age_s": 7.5,
            "problems": ("web has no port",),
            "problem_count": 2,
        }
        report = commands.SyncReport(
            kind="files",
            holder=pick(("first", "first", "second")),
            ttl_seconds=pick((0.0, 60.0)),
            client=pick(("", "team", "team")),
            identity=pick(("", "source-1")),
            is_stopping=self._chance(0.1),
            **pick(({}, problems)),
        )
        expected = self._reported_at(sync)
        return commands.ReportSync(name=sync, report=report, expected=expected, at_ms=0)

    def _reserve_names(self) -> AnyCommand:
        sync = self._sync()
        owners = tuple((self._name(), self._pick(("prod", "test"))) for _ in range(2))
        fence = self._fence(sync)
        return commands.ReserveNames(name=sync, fence=fence, owners=owners, at_ms=0)

    def _release_name(self) -> AnyCommand:
        sync, to = self._sync(), self._pick(("", "test"))
        service = self._pick(["", "web", *self._machine.state.reservations.of(sync)])
        return commands.ReleaseName(name=sync, service=service, to=to, at_ms=0)

    def _copy(self) -> AnyCommand:
        sync, pick = self._sync(), self._pick
        trouble = pick(("", "", POD_STARTS, "the pod is not ready"))
        own = f"{sync}~{pick('abc')}"
        return replace(
            self._register_new(),
            service_id=self._id() if self._chance(0.2) else own,
            name=self._name(),
            ttl_seconds=0.0,
            is_separate=True,
            shares_address=True,
            copy=Copy(sync, "pod web-1", pick("xy"), trouble),
            fence=self._fence(sync),
        )

    def _end_copies(self) -> AnyCommand:
        sync = self._sync()
        copies = sorted(self._machine.state.syncs.copies_of(sync))
        return commands.EndCopies(
            name=sync,
            fence=self._fence(sync),
            service_ids=(*copies[:1], self._id()),
            crashed=self._pick(("", "exit code 3")),
            at_ms=0,
        )

    def _end_sync(self) -> AnyCommand:
        sync = self._sync()
        return commands.EndSync(
            name=sync,
            expected=self._reported_at(sync),
            removes_record=self._chance(0.5),
            at_ms=0,
        )

    def _count_calls(self) -> AnyCommand:
        if self._chance(0.5):
            heard = commands.Heard(self._key(), 0, "cart", commands.Counts(3, 1))
            report = commands.PickReport("pick-1", "failure", 2.5, 503)
            return commands.Outcomes(
                replica="a", items=(heard,), picks=(report,), at_ms=0
            )
        key = (self._name(), "itself", "cart")
        counts = commands.CallCounts(key, 10_000, 4, 1, {3: 4.0})
        return commands.NoteTraffic(items=(counts,), at_ms=0)

    def _shipped(self) -> AnyCommand:
        upto = self._machine.state.index * self._pick((0, 250))
        return commands.Shipped(upto=upto, at_ms=0)
