"""Seeded random commands of every kind, mostly about what a catalog holds just now.

There are few ids and addresses, so that the rules meet each other all the time.
"""

from random import Random

from msgspec.structs import replace

from registry.model import (
    REPORTED_KIND,
    BreakerState,
    Check,
    CheckFinding,
    CheckState,
    NamedCheck,
    Status,
)
from registry.state.catalog import commands
from registry.state.catalog.causes.cause_texts import BreakerCause
from registry.state.catalog.commands import AnyCommand, Key, needing
from registry.state.catalog.expiring import Retention
from registry.state.catalog.limits import Limits
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.policies.policy import (
    Balancing,
    BreakerSettings,
    Policy,
    Route,
    Subset,
)
from registry.state.catalog.policies.policy_history import Release, ReleasePhase

LIMITS = Limits(
    registrations=18,
    registrations_per_instance=3,
    gone=5,
    ended=5,
    cleared=3,
    drains=3,
    vacated=3,
    bodies=3,
    past_policy_bytes=8_000,
    history=30,
    history_of_service=12,
    outages=2,
    setbacks=2,
    expectations=2,
    dependencies=6,
    callers=2,
    unknown_dependencies=1,
    left_claims=3,
    left_tags_of_service=1,
)
NAMES = ("web", "web-admin", "db")
# These compete with NAMES, and with each other, in other protocols.
RIVALS = ("web", "Web", "WEB", "db", "blue.web", "blue.Web", "a.blue.web")
IDS = tuple(f"id-{number}" for number in range(14))
RECORDS = ("machine/1", "machine/2", "machine/3")
HOSTS = ("fd00::a", "fd00::a", "[FD00:0::A]", "node-1", "node-1", "Node-1", "10.0.0.7")
MACHINES = (("node-1",), ("NODE-2", "fd00::a"), ("node-2", "10.0.0.7"))
CHECKS = (
    NamedCheck(REPORTED_KIND, id="ttl", ttl_seconds=10.0, remove_after_seconds=60.0),
    NamedCheck(REPORTED_KIND, id="told", initial_state=CheckState.PASSING),
    NamedCheck("http", "/health", id="api", remove_after_seconds=60.0),
    NamedCheck("tcp", id="port", initial_state=CheckState.PASSING),
)
METADATA = (
    *({}, {}, {}, {}),
    {"registry-expect": 0},
    {"registry-expect": "2", "owner": "shop team"},
    {"registry-expect": "many", "runbook": "https://wiki.example/web"},
)
OWN_STATUSES = (Status.HEALTHY, Status.HEALTHY, Status.STARTING, Status.UNHEALTHY)
NEWER_POLICY_FIELDS = (
    {"timeout_ms": 500},
    {"explicit": ("retry",)},
    {"breaker": BreakerSettings(compare=False)},
    {"balancing": Balancing("adaptive")},
)


class RandomCommands:
    """Draws commands that the agreed schema allows, also with fields that it drops."""

    def __init__(self, machine: CatalogMachine, random: Random) -> None:
        self._machine = machine
        self._random = random
        self._pick = random.choice
        self._at_ms = 0
        self._kinds = {
            self._register: 8,
            self._register_new: 3,
            self._register_separate: 2,
            self._register_rival: 4,
            self._record: 1.5,
            self._deregister: 2,
            self._renew: 3,
            self._set_status: 5,
            self._expire: 2.5,
            self._report: 2,
            self._expire_checks: 1,
            self._maintenance: 1,
            self._drain: 1.5,
            self._breaker: 2,
            self._respell: 0.7,
            self._separate: 1.5,
            self._ask: 0.5,
            self._tidy: 0.6,
            self._note_callers: 3,
            self._dismiss: 0.5,
            self._note_looks: 2.5,
            self._expect: 0.7,
            self._lapse: 0.8,
            self._note_versions: 0.3,
        }

    def draw(self, schema: int) -> AnyCommand:
        """Return the next command."""
        while True:
            (kind,) = self._random.choices([*self._kinds], [*self._kinds.values()])
            self._at_ms += self._pick((-1, 1, 2, 3))
            # Long enough for an instance to be another one's successor.
            self._at_ms += 200_000 * self._chance(0.05)
            command = kind()
            if (needed := needing(command)) <= schema:
                return replace(command, schema=needed, at_ms=self._at_ms)

    def _chance(self, share: float) -> bool:
        return self._random.random() < share

    def _id(self) -> str:
        state = self._machine.state
        return self._pick(
            [*state.leases, *state.tombstones.gone.entries, self._pick(IDS)]
        )

    def _generation(self, service_id: str) -> int:
        lease = self._machine.state.leases.get(service_id)
        return lease.registration.generation - self._chance(0.05) if lease else 0

    def _key(self) -> Key:
        absent = (self._pick(NAMES), self._pick(HOSTS), 1)
        state = self._machine.state
        return self._pick([*state.slots, *state.drains.entries, absent])

    def _checks(self) -> tuple[NamedCheck, ...]:
        return tuple(self._random.sample(CHECKS, self._pick((0, 0, 1, 2, 3))))

    def _register_new(self) -> commands.Register:
        """Most of these take the way of ``new_instances``."""
        return commands.Register(
            self._pick(NAMES),
            self._pick(HOSTS),
            self._pick((1, 2, 3, 4)),
            service_id=f"new-{self._at_ms}",
            at_ms=0,
            ttl_seconds=30.0,
            check=self._pick((None, Check(path="/health"))),
            initial_status=self._pick(OWN_STATUSES[:3]),
            origin=self._pick(("", "10.0.0.7")),
            metadata=self._pick(METADATA),
            uses_reserve=self._at_ms % 3 == 0,
        )

    def _register_separate(self) -> commands.Register:
        new = self._register_new()
        return replace(
            self._register(), service_id=new.service_id, port=new.port, is_separate=True
        )

    def _register_rival(self) -> commands.Register:
        new, pick = self._register_new(), self._pick
        return replace(
            new,
            name=pick(RIVALS),
            service_id=pick((new.service_id, pick(IDS))),
            tags=pick(((), ("Blue",), ("a", "a.blue"))),
            annotations=pick(((), (), (), (("eureka", '{"app": "WEB"}'),))),
            keeps_bars=self._chance(0.2),
            rights=pick((None, (), (), ("web",), ("W*", "blue.*"))),
        )

    def _register(self) -> commands.Register:
        number, pick = self._random.randrange(len(IDS)), self._pick
        name = pick(NAMES) if self._chance(0.1) else NAMES[number % 5 % 3]
        return replace(
            self._register_new(),
            service_id=IDS[number],
            name=name,
            port=pick((1, 1, 1, 2)),
            check=Check(path="/health") if self._chance(0.2) else None,
            checks=self._checks(),
            annotations=pick(((), (), (("consul.node", "Node"),))),
            exclusive=self._chance(0.2),
            expected=commands.UNUSED_ID if self._chance(0.05) else -1,
            is_separate=self._chance(0.4),
            shares_address=self._chance(0.2),
            machine=pick(MACHINES) if self._chance(0.3) else (),
        )

    def _record(self) -> commands.Register:
        checks = self._checks()
        is_probed = not all(check.is_reported for check in checks)
        return commands.Register(
            "",
            self._pick(("", "10.0.0.7")),
            0,
            tags=self._pick((("*",), ("web*",), ("db", "web"))),
            checks=checks,
            is_separate=True,
            machine=self._pick(MACHINES),
            service_id=self._pick(RECORDS),
            at_ms=0,
            ttl_seconds=0.0,
            initial_status=Status.STARTING if is_probed else Status.HEALTHY,
        )

    def _deregister(self) -> AnyCommand:
        crashed = self._pick(("", "", "exit code 3"))
        return commands.Deregister(service_id=self._id(), crashed=crashed, at_ms=0)

    def _renew(self) -> AnyCommand:
        ids = tuple(self._id() for _ in range(self._pick((1, 2, 4))))
        return commands.Renew(service_ids=ids, at_ms=0, by_check=self._chance(0.2))

    def _finding(self) -> CheckFinding:
        pick = self._pick
        return CheckFinding(pick(CHECKS).id, pick(list(CheckState)), pick(("", "503")))

    def _set_status(self) -> AnyCommand:
        service_id, status = self._id(), self._pick(OWN_STATUSES)
        command = commands.SetStatus(
            service_id=service_id,
            generation=self._generation(service_id),
            status=status,
            cause=f"reported {status}",
            at_ms=0,
            by_service=True,
        )
        if self._chance(0.3):
            return command
        return replace(
            command,
            cause="check_passed" if status is Status.HEALTHY else "check_failed: 503",
            by_service=False,
            by_check=True,
            findings=self._pick(((), (self._finding(),))),
            bodies=self._pick(((), (("api", "pool exhausted"),))),
        )

    def _expire(self) -> AnyCommand:
        leases = map(self._machine.state.leases.get, (self._id(), self._id()))
        items = tuple(
            commands.Expiry(r.service_id, r.generation, lease.renewed_at, 30.0)
            for lease in leases
            if lease is not None and (r := lease.registration).ttl_seconds
        )
        return commands.Expire(items=items, at_ms=0)

    def _report(self) -> AnyCommand:
        finding = self._finding()
        return commands.ReportCheck(service_id=self._id(), finding=finding, at_ms=0)

    def _expire_checks(self) -> AnyCommand:
        service_id = self._id()
        items = tuple(
            commands.CheckExpiry(service_id, result.check_id, result.position)
            for result in self._machine.state.results.entries.get(service_id, ())
        )
        return commands.ExpireChecks(items=items[:2], at_ms=0)

    def _maintenance(self) -> AnyCommand:
        service_id = self._pick((self._id(), self._pick(RECORDS)))
        is_on = self._chance(0.5)
        return commands.SetMaintenance(service_id=service_id, is_on=is_on, at_ms=0)

    def _drain(self) -> AnyCommand:
        if self._chance(0.35):
            return commands.Drain(
                keys=(self._key(),),
                reason="repair",
                at_ms=0,
                uses_reserve=self._at_ms % 3 == 0,
            )
        return commands.Undrain(keys=(self._key(),), cause="undrained", at_ms=0)

    def _breaker(self) -> AnyCommand:
        key, state = self._key(), self._machine.state
        slot, breaker = state.slots.get(key), state.breakers.get(key)
        return commands.SetBreaker(
            key=key,
            generation=self._generation(slot.ids[-1]) if slot else 0,
            epoch=breaker.epoch if breaker else 0,
            state=self._pick(list(BreakerState)),
            # Older versions do not know this cause.
            cause=BreakerCause.CLEARED.value,
            at_ms=0,
        )

    def _respell(self) -> AnyCommand:
        return commands.Respell(keys=(self._key(), self._key()), at_ms=0)

    def _separate(self) -> AnyCommand:
        slot = self._machine.state.slots.get(self._key())
        machine = self._pick(((), *MACHINES))
        items = tuple(
            commands.Separation(service_id, self._generation(service_id), machine)
            for service_id in (slot.ids if slot else ())
            if self._chance(0.8)
        )
        return commands.Separate(items=items, at_ms=0)

    def _ask(self) -> AnyCommand:
        service_id, check_id = self._id(), self._pick((None, "", "api"))
        if self._chance(0.5):
            suspicion = commands.Suspicion(service_id, 1, check_id)
            return commands.Suspect(items=(suspicion,), replica="a", at_ms=0)
        verdict = commands.ProbeOpinion(service_id, 1, False, "503", check_id)
        return commands.Opinion(items=(verdict,), replica="b", suspect=1, at_ms=0)

    def _note_callers(self) -> AnyCommand:
        state, pick, replica = self._machine.state, self._pick, self._pick("ab")
        pulse = state.callers.pulses.get(replica)
        keys = [(pick((*NAMES, "wbe")), "itself", pick("xyz")) for _ in range(3)]
        ways, steady_at = pick(((), ("read",), ("dns", "watch"))), pick(("", replica))
        return commands.NoteCallers(
            replica=replica,
            expected=pulse.position if pulse and self._chance(0.9) else 0,
            steady_ms=pick((0, self._at_ms)),
            dependencies=tuple(
                commands.Dependency(k, "", ways, self._at_ms, steady_at, k[0] == "wbe")
                for k in keys[1:]
            ),
            dropped=(keys[0],),
            missed=((keys[1][0], state.index - pick((0, 5))),),
            at_ms=0,
        )

    def _dismiss(self) -> AnyCommand:
        name = self._pick((*NAMES, "wbe"))
        state = self._machine.state
        outage = state.outages.get(name)
        seen = outage.position if outage else state.setbacks.last_failure(name)
        return commands.Dismiss(name=name, expected=seen * self._chance(0.9), at_ms=0)

    def _note_looks(self) -> AnyCommand:
        state, pick = self._machine.state, self._pick
        names = [pick((*NAMES, "wbe")), *(name for name, _ in state.outages.items())]
        looks = tuple((name, state.index - pick((0, 0, 0, 5))) for name in names)
        return commands.NoteLooks(looks=looks, at_ms=0)

    def _expect(self) -> AnyCommand:
        name, instances = self._pick((*NAMES, "wbe")), self._pick((None, None, 0, 2))
        return commands.Expect(name=name, instances=instances, at_ms=0)

    def _lapse(self) -> AnyCommand:
        term = self._pick([term.value for term in Retention if term])
        before = self._machine.state.index * self._pick((200, 256))
        return commands.Lapse(term_seconds=term, before=before, at_ms=0)

    def _note_versions(self) -> AnyCommand:
        name = self._pick((*NAMES, "wbe"))
        counts = commands.VersionCounts(self._pick(("", "v2")), 4, 1, {3: 4}, 4)
        item = commands.ServiceCounts(name, 10_000, 0, (counts,))
        return commands.NoteVersions(versions=(item,), instances=(), at_ms=0)

    def _tidy(self) -> AnyCommand:
        if self._chance(0.5):
            before = self._machine.state.index * self._pick((128, 250))
            return commands.Forget(before=before, at_ms=0)
        routes = (Route(subset=Subset(self._pick(("v1", "v2")))),)
        release = Release("v2", self._pick(tuple(ReleasePhase)), 1, 2)
        policy = self._pick((None, Policy(), Policy(routes=routes)))
        if policy and self._chance(0.2):
            fields = (*NEWER_POLICY_FIELDS, {"may_wait_ms": 60_000})
            policy = replace(policy, **self._pick(fields))
        return commands.SetPolicy(
            name=self._pick(NAMES),
            policy=policy,
            at_ms=0,
            by=self._pick(("", "ci")),
            is_automatic=self._chance(0.3),
            release=release if policy and policy.routes and self._chance(0.5) else None,
            restores=self._pick((None, None, 0)),
        )
