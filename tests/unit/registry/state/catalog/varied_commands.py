"""Random commands that also reach the rare rules, for comparing two catalogs."""

from random import Random
from typing import Any

from msgspec.structs import replace

from registry.model import (
    COPY_MARK,
    CheckFinding,
    CheckState,
    InstanceDescription,
    Status,
)
from registry.state.catalog import commands
from registry.state.catalog.commands import AnyCommand
from registry.state.catalog.machine import CatalogMachine
from registry.state.catalog.policies.policy import Policy, Route, Subset
from registry.state.catalog.policies.policy_history import Release, ReleasePhase
from tests.formats.every_command import EveryCommand
from tests.support import random_tokens
from tests.support.random_commands import NAMES, RECORDS

# xDS and DNS can take these for "web" or one of its tags.
ODD_NAMES = ("web:80", "_web._tcp", "_web._blue")
# The id of a machine's record follows from its rights, so they never change.
PERMISSIONS = dict(zip(RECORDS, (("*",), ("web*",), ("db", "web")), strict=True))
OUTPUTS = ("", "503", "no space\n  left", "no report yet")


class VariedCommands(EveryCommand):
    """Adds repeated registrations, late commands, and the optional fields."""

    def __init__(self, machine: CatalogMachine, random: Random) -> None:
        super().__init__(machine, random)
        self._kinds |= {
            self._register_again: 7,
            self._register_beside: 4,
            self._revive: 2,
            self._verdict: 4,
            self._report: 4,
            self._expire: 4,
            self._expire_checks: 2,
            self._maintenance: 3,
            self._drain: 3,
            self._end_sync: 2,
            self._end_copies: 2,
            self._reserve_names: 2,
            self._release_name: 1,
            self._copy: 6,
            self._meet_copy: 6,
            self._respell: 4,
            self._note_callers: 0.5,
            self._unlist: 3,
            self._of_tokens: 2,
            self._note_applied: 1,
            self._trim: 2,
            self._note_backup: 0.5,
        }

    def draw(self, schema: int) -> AnyCommand:
        command = super().draw(schema)
        if (
            isinstance(command, commands.Register)
            and not command.copy
            and self._chance(0.4)
        ):
            command = replace(command, pod=self._pick(("pod-1", "pod-2")))
        if isinstance(command, commands.Register) and self._chance(0.4):
            return replace(command, version="v2")
        return command

    def _unlist(self) -> AnyCommand:
        release = Release("v2", ReleasePhase.ROLLED_BACK, 1, 2, unlisted=("v2",))
        name = self._pick(NAMES)
        return commands.SetPolicy(name=name, policy=Policy(), release=release, at_ms=0)

    def _note_applied(self) -> AnyCommand:
        route = self._pick((None, Route(subset=Subset("v1"))))
        command = commands.NoteApplied(name=self._pick(NAMES), route=route, at_ms=0)
        return self._sometimes(command, expected=0)

    def _trim(self) -> AnyCommand:
        kind = self._pick(tuple(commands.Past))
        return commands.Trim(records=kind, keep=self._pick((0, 1, 3)), at_ms=0)

    def _note_backup(self) -> AnyCommand:
        return commands.NoteBackup(at_ms=0)

    def _of_tokens(self) -> AnyCommand:
        return random_tokens.draw(self._random, self._machine.catalog.tokens)

    def _sometimes(self, command: Any, **fields: Any) -> Any:
        """Set each of the fields with a chance of one in five."""
        return replace(
            command, **{k: v for k, v in fields.items() if self._chance(0.2)}
        )

    def _register_again(self) -> AnyCommand:
        old, new = self._machine.catalog.holder(self._id()), self._register()
        if old is None or not old.name:
            return self._record()
        fields = ("service_id", "ttl_seconds", "initial_status", "exclusive")
        fields += InstanceDescription.__struct_fields__
        same = replace(new, **{field: getattr(old, field) for field in fields})
        if old.copy is not None:
            copy = replace(old.copy, trouble="")
            return replace(same, copy=copy, fence=self._fence(copy.sync))
        return self._sometimes(
            same,
            checks=new.checks,
            host=new.host,
            exclusive=True,
            expected=self._generation(old.service_id),
            rights=(),
            keeps_bars=True,
        )

    def _register_beside(self) -> AnyCommand:
        """Register at an address that is in use, for its service or for another."""
        name, host, port = self._key()
        new = replace(self._register_new(), host=host, port=port, checks=self._checks())
        if self._chance(0.4):
            return replace(new, exclusive=True)
        waiting = replace(new, is_separate=True, initial_status=Status.STARTING)
        return replace(self._pick((new, waiting)), name=name, check=None)

    def _register_rival(self) -> commands.Register:
        return self._sometimes(super()._register_rival(), name=self._pick(ODD_NAMES))

    def _register_over_tombstone(self) -> AnyCommand:
        rights = self._pick((None, (), ("web*",)))
        command = replace(super()._register_over_tombstone(), rights=rights)
        return self._sometimes(command, expected=self._pick((0, commands.UNUSED_ID)))

    def _record(self) -> commands.Register:
        record = super()._record()
        return replace(record, tags=PERMISSIONS[record.service_id])

    def _revive(self) -> AnyCommand:
        gone = [*self._machine.state.tombstones.gone.entries, self._id()]
        return commands.Renew(service_ids=(self._pick(gone),), at_ms=0)

    def _some_finding(self, *, is_reported: bool) -> tuple[str, CheckFinding]:
        """Return an id, and a finding that is mostly about one of its checks."""
        checks = [
            (service_id, check.id)
            for service_id, lease in self._machine.state.leases.items()
            for check in lease.registration.checks
            if check.is_reported == is_reported or self._chance(0.1)
        ]
        service_id, check_id = self._pick(checks or [(self._id(), "ttl")])
        state, output = self._pick(list(CheckState)), self._pick(OUTPUTS)
        return service_id, CheckFinding(check_id, state, output)

    def _verdict(self) -> AnyCommand:
        service_id, finding = self._some_finding(is_reported=False)
        fails = finding.state is CheckState.FAILING
        output = self._pick(("503", "connect refused"))
        return commands.SetStatus(
            service_id=service_id,
            generation=self._generation(service_id),
            status=Status.UNHEALTHY if fails else Status.HEALTHY,
            cause=f"check_failed: {output}" if fails else "check_passed",
            by_check=True,
            findings=() if self._chance(0.2) else (finding,),
            bodies=((finding.check_id, "busy"),) if fails and self._chance(0.6) else (),
            at_ms=0,
        )

    def _report(self) -> AnyCommand:
        service_id, finding = self._some_finding(is_reported=True)
        command = commands.ReportCheck(service_id=service_id, finding=finding, at_ms=0)
        return self._sometimes(command, name=self._pick(NAMES))

    def _expire_checks(self) -> AnyCommand:
        service_id, _ = self._some_finding(is_reported=True)
        items = tuple(
            commands.CheckExpiry(
                service_id,
                "unknown" if self._chance(0.1) else result.check_id,
                result.position - self._chance(0.2),
            )
            for result in self._machine.catalog.results.of(service_id)
        )
        return commands.ExpireChecks(items=items, at_ms=0)

    def _maintenance(self) -> AnyCommand:
        command, name = super()._maintenance(), self._pick(NAMES)
        return self._sometimes(command, reason="update", name=name)

    def _drain(self) -> AnyCommand:
        command, catalog = super()._drain(), self._machine.catalog
        if isinstance(command, commands.Drain):
            return command
        keys = catalog.instances.own_keys()
        draining = [
            key
            for key in keys
            if any(one.status is Status.DRAINING for one in catalog.instances_at(key))
        ]
        command = replace(command, keys=(self._pick([*draining, *command.keys]),))
        present = catalog.instances_at(command.keys[0])
        ids = [instance.registration.service_id for instance in present]
        positions = [drain.position for _, drain in catalog.drains.all()]
        command = replace(command, service_id=self._pick(["", self._id(), *ids]))
        return self._sometimes(command, drained_at=self._pick([1, *positions]))

    def _respell(self) -> AnyCommand:
        keys = self._machine.catalog.instances.own_keys()
        if odd := [key for key in keys if key[1] != key[1].lower()]:
            return commands.Respell(keys=(self._pick(odd), self._key()), at_ms=0)
        return super()._respell() if self._chance(0.2) else self._deregister()

    def _running_syncs(self) -> list[str]:
        records = self._machine.catalog.syncs.records
        return [name for name, record in records.items() if record.term]

    def _sync(self) -> str:
        running = self._running_syncs()
        return running[0] if running and self._chance(0.8) else super()._sync()

    def _copy(self) -> AnyCommand:
        if not self._running_syncs() and self._chance(0.8):
            return self._report_sync()
        copy = super()._copy()
        return replace(copy, name=self._pick((*NAMES, copy.name)))

    def _meet_copy(self) -> AnyCommand:
        """Register with the address or id of a copy, or end such a registration."""
        catalog = self._machine.catalog
        ids = sorted(
            i for name in catalog.syncs.records for i in catalog.syncs.all_of(name)
        )
        if not ids:
            return self._copy()
        copy = catalog.copies.get(self._pick(ids))
        if self._chance(0.05):
            return replace(self._deregister_own(), service_id=copy.service_id)
        # The instance in the copy's way may spell its host differently.
        keys = sorted(catalog.instances.addresses.at(copy.host, copy.port))
        spellings = [key[:3] for key in keys if key[0] == copy.name]
        slots = [one for key in spellings for one in catalog.instances.slots_at(key)]
        if copy.service_id in catalog.copies.waiting and self._chance(0.7):
            own = catalog.lease(self._pick(slots).ids[0] if slots else copy.service_id)
            service_id, generation = (
                own.registration.service_id,
                own.registration.generation,
            )
            if self._chance(0.6):
                return replace(self._deregister(), service_id=service_id, name="")
            expiry = commands.Expiry(service_id, generation, own.renewed_at, 30.0)
            return replace(self._expire(), items=(expiry,))
        new = replace(self._register_new(), name=copy.name, host=copy.host)
        new = replace(
            new, metadata=self._pick(({}, {COPY_MARK: "consul"})), port=copy.port
        )
        return self._sometimes(new, service_id=copy.service_id, port=copy.port + 1)

    def _report_sync(self) -> AnyCommand:
        command = self._sometimes(super()._report_sync(), expected=commands.SAME_CLIENT)
        lost = self._pick(((), (commands.Unrenewed(NAMES, 1, 0, 45.0),)))
        return replace(
            command,
            report=self._sometimes(
                replace(command.report, unrenewed=lost), is_partial=True
            ),
        )

    def _end_sync(self) -> AnyCommand:
        command = super()._end_sync()
        syncs = self._machine.catalog.syncs
        if not syncs.copies_of(command.name) and self._chance(0.8):
            return self._copy()
        if self._chance(0.5):
            return command
        return replace(command, only_unrenewed=True, expected=self._pick((1, 1, 1, 2)))
