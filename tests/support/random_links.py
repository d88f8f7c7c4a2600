"""Seeded random commands of links, mixed with all others of the catalog."""

import dataclasses
from random import Random
from typing import Any

from msgspec.structs import replace

from registry.model import BreakerState, Check, Copy, Status
from registry.state.catalog import commands
from registry.state.catalog.commands import AnyCommand, Fence, needing
from registry.state.catalog.indexes import STANDS_FOR
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.rules import SchemaOf
from tests.support.random_commands import HOSTS, LIMITS, MACHINES, RandomCommands

LINK_LIMITS = dataclasses.replace(
    LIMITS, registrations=70, copies_ended=3, remote_history=10, setbacks=5
)
DATACENTERS = ("west", "north", "south")
# No command of ours registers the last one.
REMOTE_NAMES = ("web", "web", "db", "db", "Web", "DB", "db:80", "web-admin", "far")
ANNOTATIONS = (
    (),
    (("consul.node", "Node"), (STANDS_FOR, "id-1")),
    (("eureka", '{"app": "WEB", "vip_address": "far, db"}'),),
)
FAILOVERS = (("*",), ("*",), ("*",), ("web*", "far"), ("db", "Web"), ())


def remote_copy(
    service_id: str,
    name: str,
    host: str,
    fence: Fence,
    *,
    port: int = 8500,
    status: Status = Status.HEALTHY,
    **more: Any,
) -> commands.Register:
    """Return what a link writes. ``service_id`` has its datacenter; ``name`` not."""
    link = service_id[service_id.index("@") :]
    trouble = "" if status is Status.HEALTHY else "check_failed: 503"
    return commands.Register(
        name + link,
        host,
        port,
        is_separate=True,
        shares_address=True,
        copy=Copy(link, link[1:], "digest", trouble),
        schema=SchemaOf.links,
        service_id=service_id,
        at_ms=0,
        ttl_seconds=0.0,
        initial_status=status,
        fence=fence,
        **more,
    )


class WithLinks(RandomCommands):
    """The copies have the names and addresses of our own instances."""

    ttl_s = 60.0

    def __init__(self, machine: CatalogMachine, random: Random) -> None:
        super().__init__(machine, random)
        self.of_links = {
            self._report_link: 7,
            self._put_copy: 20,
            self._put_wrong_copy: 2,
            self._end_remote_copies: 3,
            self._end_link: 0.7,
            self._end_own: 14,
            self._move_own_breaker: 6,
            self._meddle: 3,
            self._miss_stand_ins: 6,
            self._expect_remote: 2,
        }
        self._kinds |= self.of_links

    def draw_of_links(self) -> AnyCommand:
        """Return a command that brings no check, and that names no time."""
        (kind,) = self._random.choices([*self.of_links], [*self.of_links.values()])
        command = kind()
        return replace(command, schema=needing(command))

    def _link(self) -> tuple[str, int, Fence]:
        """Return a link, the position of its last report, and mostly a valid fence."""
        name = f"@{self._pick(DATACENTERS)}"
        if (record := self._machine.state.syncs.records.get(name)) is None:
            return name, 0, (1, 1)
        return name, record.position, (record.term, record.step + self._chance(0.9))

    def _report_link(self) -> AnyCommand:
        (name, position, _), pick = self._link(), self._pick
        report = commands.SyncReport(
            kind="datacenter",
            holder="first",
            client="link" if self._chance(0.8) else "",
            ttl_seconds=self.ttl_s,
            source_age_s=pick((0.0, 0.0, 14.0, 15.0)),
            failover=pick(FAILOVERS),
            order=pick((0, 0, 1, 2)),
        )
        return commands.ReportSync(name=name, report=report, expected=position, at_ms=0)

    def _put_copy(self) -> commands.Register:
        (link, _, fence), pick = self._link(), self._pick
        name, host, port = pick((self._key(), (pick(REMOTE_NAMES), pick(HOSTS), 1)))
        return remote_copy(
            f"id-{self._random.randrange(7)}{link}",
            name.partition("@")[0],
            host,
            fence,
            port=port,
            status=pick((*[Status.HEALTHY] * 5, *Status)),
            tags=pick(((), ("Leader", "a"), ("leader",))),
            annotations=pick(ANNOTATIONS),
            rights=pick((None, ())),
        )

    def _put_wrong_copy(self) -> AnyCommand:
        copy = self._put_copy()
        wrong = (
            {"name": "web"},
            {"name": "web@east"},
            {"service_id": "id-1"},
            {"service_id": "id-1@east"},
            {"copy": None},
            {"copy": None, "service_id": "new", "fence": (0, 0), "annotations": ()},
            {"machine": MACHINES[0]},
            {"check": Check()},
            {"exclusive": True, "shares_address": False},
            {"ttl_seconds": 5.0},
        )
        return replace(copy, **self._pick(wrong))

    def _remote_id(self) -> str:
        return self._pick([i for i in self._machine.state.leases if "@" in i] or ["@"])

    def _end_remote_copies(self) -> AnyCommand:
        name, _, fence = self._link()
        ids = (self._remote_id(), self._remote_id(), self._id())
        return commands.EndCopies(name=name, fence=fence, service_ids=ids, at_ms=0)

    def _end_link(self) -> AnyCommand:
        name, position, _ = self._link()
        return commands.EndSync(
            name=name, expected=position, removes_record=self._chance(0.5), at_ms=0
        )

    def _end_own(self) -> AnyCommand:
        own = [i for i in self._machine.state.leases if "@" not in i]
        service_id, crashed = self._pick(own or ["none"]), self._pick(("", "", "kill"))
        return commands.Deregister(service_id=service_id, crashed=crashed, at_ms=0)

    def _move_own_breaker(self) -> AnyCommand:
        catalog = self._machine.catalog
        if not (keys := catalog.instances.own_keys()):
            return self._put_copy()
        key = self._pick(keys)
        shown = self._machine.state.services[key[0]].shown[key]
        # No limit on ejections refuses a half-open breaker.
        state = BreakerState.CLOSED if shown.is_ejected else BreakerState.HALF_OPEN
        return commands.SetBreaker(
            key=key, generation=shown.registration.generation, epoch=shown.epoch,
            state=state, cause="errors", limit_ms=10_000, at_ms=0,
        )  # fmt: skip

    def _miss_stand_ins(self) -> AnyCommand:
        state = self._machine.state
        names = sorted({"far", *state.failovers.entries})
        return commands.NoteLooks(looks=tuple((n, state.index) for n in names), at_ms=0)

    def _expect_remote(self) -> AnyCommand:
        name = self._pick(sorted({"far", *self._machine.state.failovers.entries}))
        return commands.Expect(name=name, instances=self._pick((0, 1, 1, 1)), at_ms=0)

    def _meddle(self) -> AnyCommand:
        """Try to change a copy, as if it were ours."""
        service_id = self._remote_id()
        lease = self._machine.state.leases.get(service_id)
        if lease is None:
            return self._put_copy()
        r = lease.registration
        expiry = commands.Expiry(service_id, r.generation, lease.renewed_at, 30.0)
        return self._pick(
            (
                commands.Renew(service_ids=(service_id,), at_ms=0),
                commands.Expire(items=(expiry,), at_ms=0),
                commands.Deregister(service_id=service_id, at_ms=0),
                commands.Drain(keys=((r.name, r.host, r.port),), reason="", at_ms=0),
                commands.Expect(name=r.name, instances=2, at_ms=0),
                commands.Dismiss(name=f"gone@{r.datacenter}", expected=0, at_ms=0),
            )
        )
