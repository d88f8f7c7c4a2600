"""A second catalog, as plain as can be: lists, no index, every lookup a scan.

It keeps registrations in one list, oldest generation first, and works out what readers
see each time they ask. It shares only data types with the product: causes and numbers
of schemas are literals here, so that a change of either makes the two disagree.

It knows nothing of outages, setbacks, expectations and callers.
"""

from hashlib import sha256

import msgspec
from msgspec.structs import astuple, replace

from registry.model import CheckFinding, CheckState, Registration, Status
from registry.model import Drain as Drained
from registry.state.catalog.commands import (
    AnyCommand,
    CheckExpiry,
    Deregister,
    Dismiss,
    Drain,
    EndCopies,
    EndSync,
    Expect,
    Expire,
    ExpireChecks,
    Expiry,
    Forget,
    Key,
    Lapse,
    MarkTokens,
    NoteApplied,
    NoteBackup,
    NoteCallers,
    NoteLooks,
    NoteTokenUse,
    NoteTraffic,
    NoteVersions,
    Opinion,
    Outcomes,
    Past,
    Register,
    ReleaseName,
    Renew,
    ReportCheck,
    ReportSync,
    ReserveNames,
    Respell,
    Separate,
    SetBreaker,
    SetMaintenance,
    SetPolicy,
    SetStatus,
    SetToken,
    Shipped,
    Suspect,
    Trim,
    Undrain,
)
from registry.state.catalog.instances.named_checks import MarkedResult
from registry.state.catalog.instances.tombstones import Gone
from registry.state.catalog.outcomes import Code, Outcome
from tests.support.oracles import naive_checks
from tests.support.oracles.naive_checks import failing
from tests.support.oracles.naive_claims import permits
from tests.support.oracles.naive_memory import (
    Address,
    Entry,
    Graves,
    Now,
    address_of,
    canonical,
)
from tests.support.oracles.naive_routing import NaiveRouting
from tests.support.oracles.naive_syncs import GAVE_WAY, NaiveSyncs
from tests.support.oracles.naive_upgrades import NaiveUpgrades

FORGOTTEN_AT_ONCE = 1_000
MESSAGES = (Suspect, Opinion, Outcomes, NoteTraffic, NoteVersions)
# Every other command needs a case in ``_carry_out``.
CHANGE_NO_INSTANCE = (
    *MESSAGES,
    NoteCallers,
    Dismiss,
    NoteLooks,
    Expect,
    Lapse,
    SetToken,
    NoteTokenUse,
    MarkTokens,
    NoteBackup,
)


class NaiveCatalog(NaiveRouting, NaiveSyncs, NaiveUpgrades):
    """Takes decoded commands, gives decoded outcomes."""

    def apply(self, position: int, command: AnyCommand) -> Outcome | None:
        """Carry out one command. None: its outcome depends on state that we lack."""
        if isinstance(command, CHANGE_NO_INSTANCE):
            is_certain = isinstance(command, (*MESSAGES, NoteBackup))
            return Outcome(Code.OK) if is_certain else None
        self._now = Now(position, command.at_ms)
        names = self.names()
        outcome = self._carry_out(command)
        self._relist()
        if set(names) - set(self.names()):
            self.last_removal = position // 256
        return outcome

    def _carry_out(self, command: AnyCommand) -> Outcome:
        codes: list[Code]
        match command:
            case Register():
                code = self._register(command)
                generation = self._now.position if code is Code.OK else 0
                return Outcome(code, generation)
            case Deregister():
                return Outcome(self._deregister(command))
            case Renew(service_ids=ids):
                codes = [self._renew(i, revives=not command.by_check) for i in ids]
                generation = self._now.position * (Code.REVIVED in codes)
                return Outcome(Code.OK, generation, tuple(codes))
            case SetStatus():
                return Outcome(self._set_status(command))
            case Expire(schema=schema, items=items):
                codes = [self._expire(item, schema) for item in items]
            case Drain(keys=keys):
                codes = [self._drain(self._meant(key), command) for key in keys]
            case Undrain(keys=keys):
                codes = [self._undrain(self._meant(key), command) for key in keys]
            case Forget(before=before):
                return Outcome(Code.OK, self._forget(before))
            case Trim(records=kind, keep=keep):
                self._trim(kind, keep)
                codes = []
            case SetBreaker():
                code = self._set_breaker(command)
                return Outcome(code, self._now.position * (code is Code.OK))
            case SetPolicy(policy=policy):
                code = self._set_policy(command)
                gives = code is Code.OK and policy is not None
                return Outcome(code, self._now.position * gives)
            case NoteApplied():
                return Outcome(self._note_applied(command))
            case Shipped(upto=upto):
                return Outcome(self._ship(upto))
            case ReportCheck():
                return Outcome(self._report_check(command))
            case ExpireChecks(items=items):
                codes = [self._expire_check(item) for item in items]
            case SetMaintenance():
                return Outcome(self._set_maintenance(command))
            case Respell(keys=keys):
                codes = [self._respell(key) for key in keys]
            case Separate(items=items):
                codes = [self._separate(item) for item in items]
            case ReportSync():
                return self._report_sync(command)
            case EndCopies():
                return Outcome(self._end_copies(command))
            case EndSync():
                return self._end_sync(command)
            case ReserveNames():
                return self._reserve_names(command)
            case ReleaseName():
                return Outcome(self._release_name(command))
            case _:
                raise NotImplementedError(
                    f"teach the naive catalog {type(command).__name__},"
                    " or add it to CHANGE_NO_INSTANCE"
                )
        return Outcome(Code.OK, 0, tuple(codes))

    # Registrations

    def _register(self, command: Register) -> Code:
        known = self._find(command.service_id)
        gone = self._gone.find(command.service_id)
        size = len(msgspec.msgpack.encode(command)) + 512 * len(command.checks)
        refusal = self._refusal(command, known, gone)
        # From schema 12 on, a copy and its instance's registration both need room.
        is_beside = known and bool(known.registration.copy) != bool(command.copy)
        replaced = None if is_beside and self.schema >= 12 else known
        waiting_id = command.service_id if command.copy else ""
        if refusal := refusal or self._full(
            command.name, size, replaced, command.uses_reserve, waiting_id
        ):
            return refusal
        cleared = self._cleared_by(known, gone)
        registration = self._registration_of(command)
        if command.rights is not None and self.schema >= 12:
            self._move_tombstone(command)
            bars = self._claims.bars(registration, command.rights)
            registration = replace(registration, bars=bars)
        if command.keeps_bars and known:
            kept = known.registration.bars
            added = tuple(bar for bar in registration.bars if bar not in kept)
            registration = replace(registration, bars=kept + added)
        entry = self._new_entry(registration, command.at_ms, size)
        if gone and address_of(gone.registration) == entry.address:
            entry.registration = self._after_return(gone, entry.registration)
        status = self._asserted(entry, command.initial_status, "registered")
        if command.copy:
            self._advance(command.copy.sync, command.fence)
            if self._must_wait(command):
                self._ended.dig_up(command.service_id)
                self._set_aside(entry)
                if known and known.registration.copy:
                    self._ended.bury(self._end(known, GAVE_WAY))
                return Code.OK
            status = self._status_of_copy(entry, known) or status
        what = "registered again" if known or gone else "registered"
        self._say(what, entry.registration)
        self._admit(entry, status)
        if command.copy:
            self._stop_waiting(command.service_id)
        ends_all = registration.exclusive and entry.address != cleared
        self._evict_others(entry.address, entry.registration.pod, ends_all=ends_all)
        return Code.OK

    def _refusal(
        self, command: Register, known: Entry | None, gone: Gone | None
    ) -> Code:
        owner = known or gone
        if command.copy and (code := self._refusal_of_copy(command)):
            return code
        if not command.copy and owner and owner.registration.name != command.name:
            return Code.SERVICE_ID_TAKEN
        waiting, _ = self.waiting.get(command.service_id, (command, 0))
        if not command.copy and waiting.name != command.name:
            return Code.SERVICE_ID_TAKEN
        accepted = [-1, known.registration.generation if known else 0]
        if self.schema >= 9 and not owner and not self._ended.find(command.service_id):
            accepted.append(-2)
        return Code.OK if command.expected in accepted else Code.STALE_GENERATION

    def _registration_of(self, command: Register) -> Registration:
        ignored = ["generation", "registered_at_ms", "bars"]
        if command.schema == 1:
            ignored += ["initial_status"]
        if self.schema < 9:
            ignored += ["is_separate", "shares_address", "machine", "origin"]
        elif command.shares_address:
            ignored += ["exclusive"]
        if self.schema < 15 or command.shares_address:
            ignored += ["pod"]
        fields = {
            field: getattr(command, field)
            for field in Registration.__struct_fields__
            if field not in ignored
        }
        return Registration(
            generation=self._now.position, registered_at_ms=command.at_ms, **fields
        )

    def _move_tombstone(self, command: Register) -> None:
        """Give another token's tombstone with this id a substitute id."""
        wanted, position = command.service_id, self._now.position
        old = self._ended.find(wanted)
        if not old or permits((command.name, *command.rights), old.registration.name):
            return
        free = f"{wanted[:100]}~{position:x}"
        while self._find(free) or self._gone.find(free) or self._ended.find(free):
            free = f"{wanted[:100]}~{sha256(free.encode()).hexdigest()[:16]}"
        pairs = old.registration.annotations
        if "stands_for" not in dict(pairs):
            pairs += (("stands_for", wanted),)
        moved = replace(old.registration, service_id=free, annotations=pairs)
        self._ended.dig_up(wanted)
        self._ended.bury(replace(old, registration=moved, position=position))

    def _new_entry(self, new: Registration, heartbeat_ms: int, size: int) -> Entry:
        """Return a registration as the agreed schema stores it."""
        if self.schema >= 6:
            self._respell(address_of(new))
            new = replace(new, host=canonical(new.host))
        if self.schema >= 9 and new.annotations:
            new = replace(new, is_separate=True)
        entry = Entry(new, self._now.position, heartbeat_ms, size)
        naive_checks.begin(entry, self._now)
        return entry

    def _asserted(self, entry: Entry, status: Status, cause: str) -> tuple[Status, str]:
        """Return this status and cause, unless the instance is as well off already."""
        keeps = [status, Status.HEALTHY] if status is Status.STARTING else [status]
        own = self._own.get(entry.identity)
        return own[:2] if own and own.status in keeps else (status, cause)

    def _status_of_copy(
        self, new: Entry, old: Entry | None
    ) -> tuple[Status, str] | None:
        if trouble := new.registration.copy.trouble:
            cause = f"reported unhealthy by its source: {trouble}"
            return Status.UNHEALTHY, cause[:256]
        if old is None or old.identity != new.identity or not old.is_probed:
            return None
        for field in ("health_endpoint", "check", "checks"):
            if getattr(old.registration, field) != getattr(new.registration, field):
                return None
        return self._own[old.identity][:2]

    def _admit(self, entry: Entry, status: tuple[Status, str]) -> None:
        """Add a new or revived registration, with what it inherits from its id."""
        new, service_id = entry.registration, entry.service_id
        former, gone = self._find(service_id), self._gone.find(service_id)
        if former:
            entry.maintenance = former.maintenance
            naive_checks.inherit(entry.reports, former.reports)
        elif gone and gone.cause.startswith("replaced: "):
            entry.maintenance = self._suspended[service_id]
        waits = new.is_separate and new.initial_status is Status.STARTING
        if waits and entry.probes and not entry.has_single_check:
            status = self._resume_probes(entry, former)
        else:
            naive_checks.assume(entry, status[0], self._now)
        self._gone.dig_up(service_id)
        self._ended.dig_up(service_id)
        self._enter(entry, status)
        if not new.copy:
            self._end_copies_at(entry.address)

    def _return_copies(self, left: Entry, cause: str, *, was_healthy: bool) -> None:
        is_expiry, now = cause.startswith("lease_expired"), self._now
        is_handover = "registry-import" in left.registration.metadata and was_healthy
        for old, size in self._freed_by(left):
            if self._vouches(old, left.heartbeat_ms if is_expiry else None):
                new = replace(old, generation=now.position, registered_at_ms=now.at_ms)
                entry = self._new_entry(new, now.at_ms, size)
                self._say("registered", new)
                status = (new.initial_status, "registered")
                passes = is_handover and not is_expiry and entry.address == left.address
                if passes:
                    status = (Status.HEALTHY, "registered")
                status = self._status_of_copy(entry, None) or status
                self._gone.dig_up(new.service_id)
                self._ended.dig_up(new.service_id)
                if passes:
                    naive_checks.pass_all(entry, now)
                    self._enter(entry, status)
                else:
                    self._admit(entry, status)
            self._stop_waiting(old.service_id)

    def _bury(self, graves: Graves, gone: Gone) -> None:
        if not self._find(gone.registration.service_id):
            graves.bury(gone)

    def _resume_probes(self, entry: Entry, former: Entry | None) -> tuple[Status, str]:
        """Keep what probes have found at this address, and return what follows."""
        if former is None or former.identity != entry.identity:
            return naive_checks.status_by_probes(entry)
        naive_checks.inherit(entry.probes, former.probes)
        status, cause = naive_checks.status_by_probes(entry)
        own = self._own[entry.identity]
        is_same = (own.status, failing(former.probes)) == (
            status,
            failing(entry.probes),
        )
        fits = status is not Status.UNHEALTHY or own.cause.startswith("check_failed")
        return status, own.cause if is_same and fits else cause

    def _deregister(self, command: Deregister) -> Code:
        service_id = command.service_id
        gone, entry = self._gone.find(service_id), self._find(service_id)
        former = gone or entry
        waiting, _ = self.waiting.get(service_id, (None, 0))
        if former is None and waiting and command.name in ("", waiting.name):
            self._stop_waiting(service_id)
            return Code.OK
        if former is None or command.name not in ("", former.registration.name):
            return Code.UNKNOWN_SERVICE_ID
        crash = ""
        if command.crashed and self.schema >= 11:
            crash = f"crashed: {command.crashed}"[:256]
        self._say("deregistered", former.registration, crash or "by request")
        cause, position = crash or "deregistered", self._now.position
        self._gone.dig_up(service_id)
        if gone:
            self._vacate(address_of(gone.registration), cause)
        gone = gone or self._drop(entry, cause)
        self._bury(
            self._ended,
            replace(gone, position=position, at_ms=command.at_ms, cause=cause),
        )
        return Code.OK

    # Exclusive addresses

    def _cleared_by(self, known: Entry | None, gone: Gone | None) -> Address | None:
        """Return the address at which this id will not end other services again."""
        if self.schema >= 9 and known and known.registration.exclusive:
            return known.address
        if self.schema >= 9 and gone and gone.cause.startswith("replaced: "):
            return address_of(gone.registration)
        return None

    def _after_return(self, old: Entry | Gone, new: Registration) -> Registration:
        """A pod that returns after its eviction does not have its address alone."""
        was_evicted = isinstance(old, Gone) and old.cause.startswith("replaced: ")
        is_back = was_evicted and old.registration.pod == new.pod
        return replace(new, pod="") if is_back else new

    def _evict_others(self, owner: Address, pod: str, *, ends_all: bool) -> None:
        name, host, port = owner
        if ":" in host and self.schema >= 6:
            host = f"[{host}]"
        cause = f"replaced: {host}:{port} belongs to {name} now"
        graves = self._gone if self.schema >= 9 else self._ended
        others = [
            (entry, self._own[entry.identity].status)
            for entry in self._sharing(owner)
            if not entry.registration.shares_address
            if not (pod and entry.registration.pod == pod)
            if ends_all or (pod and entry.registration.pod)
        ]
        for entry, status in others[: self._limits.cleared]:
            self._suspended[entry.service_id] = entry.maintenance
            self._bury(graves, replace(self._end(entry, cause), status=status))

    def _sharing(self, owner: Address) -> list[Entry]:
        """Return the registrations of other services at this host and port."""
        return [
            entry
            for name, host, port in self._addresses
            if name != owner[0] and port == owner[2]
            if self._is_same_host(host, owner[1])
            for identity in self._at((name, host, port))
            for entry in self._behind(identity)
        ]

    def _is_replaced(self, old: Registration) -> bool:
        """Whether another service was given its address since."""
        return any(
            e.registration.exclusive and e.registration.generation > old.generation
            for e in self._sharing(address_of(old))
        )

    # Status and named checks

    def _set_status(self, command: SetStatus) -> Code:
        entry = self._find(command.service_id)
        if entry is None:
            return Code.UNKNOWN_SERVICE_ID
        if entry.registration.generation != command.generation:
            return Code.STALE_GENERATION
        if command.by_check and self._behind(entry.identity)[-1] is not entry:
            return Code.STALE_GENERATION
        if entry.expired and not command.by_check:
            return Code.STALE_GENERATION
        if entry.registration.copy and entry.registration.copy.trouble:
            return Code.UNCHANGED
        if command.by_check:
            return self._take_verdict(entry, command)
        if command.status is Status.HEALTHY:
            entry.bodies = ()
        own = self._own[entry.identity]
        outranks = command.by_service and not own.cause.startswith("reported ")
        if own.status is command.status and not outranks:
            return Code.UNCHANGED
        self._turn(entry.identity, command.status, command.cause)
        return Code.OK

    def _take_verdict(self, entry: Entry, command: SetStatus) -> Code:
        probes = naive_checks.probes_after(entry, command.findings, self._now)
        if self.schema >= 9:
            if entry.results and self._contradicts(command, entry, failing(probes)):
                return Code.STALE_GENERATION
            others = [e for e in self._entries if e.bodies and e is not entry]
            entry.bodies = command.bodies if len(others) < self._limits.bodies else ()
        former_probes, entry.probes = entry.probes, probes
        passed = command.status is Status.HEALTHY
        differs = self._own[entry.identity][:2] != (command.status, command.cause)
        own = self._own[entry.identity]
        causes = (own.cause, command.cause)
        still_fails = all(cause.startswith("check_failed") for cause in causes)
        still_fails &= own.status is command.status is Status.UNHEALTHY
        if differs and still_fails and entry.expired and self.schema >= 15:
            guests = self._guests(entry.identity)
            self._own[entry.identity] = own._replace(cause=command.cause)
            self._look(entry.identity, former_guests=guests)
        elif differs or (passed and entry.expired):
            if passed:
                self._prolong(entry)
            self._turn(entry.identity, command.status, command.cause)
        elif probes != former_probes:
            self._look(entry.identity)
        else:
            return Code.UNCHANGED
        return Code.OK

    def _contradicts(self, verdict: SetStatus, entry: Entry, failed: list[str]) -> bool:
        """True if a verdict does not fit the named checks that fail."""
        if dict(verdict.bodies).keys() - {"", *failed}:
            return True
        if verdict.status is self._own[entry.identity].status:
            return False
        if verdict.status is Status.HEALTHY:
            return bool(failed)
        if failed or entry.has_single_check:
            return False
        is_failure = verdict.cause.startswith("check_failed")
        return is_failure or verdict.status is Status.STARTING

    def _report_check(self, command: ReportCheck) -> Code:
        entry, finding = self._find(command.service_id), command.finding
        if not entry or entry.expired or command.name not in ("", entry.address[0]):
            return Code.UNKNOWN_SERVICE_ID
        if finding.check_id not in entry.reports:
            return Code.UNKNOWN_CHECK
        self._prolong(entry)
        self._take_report(entry, finding)
        return Code.OK

    def _take_report(self, entry: Entry, finding: CheckFinding) -> None:
        old = entry.reports[finding.check_id]
        new = naive_checks.updated(old, finding, self._now)
        if self.schema >= 12 and finding.output == naive_checks.NOT_REPORTED:
            new = MarkedResult(*astuple(new), is_own_note=True)
        entry.reports[old.check_id] = new
        differs = (old.output, type(old)) != (new.output, type(new))
        is_shown = differs and old.state is not CheckState.PASSING
        if old.state is not finding.state or is_shown:
            self._look(entry.identity)

    def _expire_check(self, item: CheckExpiry) -> Code:
        entry = self._find(item.service_id)
        if entry is None:
            return Code.UNKNOWN_SERVICE_ID
        result = (entry.probes | entry.reports).get(item.check_id)
        if result is None:
            return Code.UNKNOWN_CHECK
        if result.position != item.position:
            return Code.RENEWED_SINCE
        (check,) = [c for c in entry.registration.checks if c.id == item.check_id]
        fails = result.state is CheckState.FAILING
        if fails and (after_s := check.remove_after_seconds):
            cause = f"deregistered: failing for {after_s:g} s: {check.id}"
            gone = replace(self._end(entry, cause), status=Status.UNHEALTHY)
            self._bury(self._ended, gone)
        elif not fails and check.ttl_seconds:
            output = f"no report for {check.ttl_seconds:g} s"
            self._take_report(entry, CheckFinding(check.id, CheckState.FAILING, output))
        else:
            return Code.UNCHANGED
        return Code.OK

    # Leases

    def _prolong(self, entry: Entry) -> None:
        entry.renewed_at, entry.expired = self._now.position, False
        entry.heartbeat_ms = max(entry.heartbeat_ms, self._now.at_ms)

    def _renew(self, service_id: str, *, revives: bool) -> Code:
        entry, gone = self._find(service_id), self._gone.find(service_id)
        if entry is not None and not entry.expired:
            self._prolong(entry)
            return Code.OK
        former = entry or gone
        if not revives or former is None:
            return Code.UNKNOWN_SERVICE_ID
        if self.schema < 9 and self._is_replaced(former.registration):
            return Code.UNKNOWN_SERVICE_ID
        if self.schema >= 12 and self._claims.would_compete(former.registration):
            return Code.UNKNOWN_SERVICE_ID
        size = entry.size if entry else gone.size_bytes
        if full := self._full(former.registration.name, size, entry, True):
            return full
        self._revive(former, size)
        return Code.REVIVED

    def _revive(self, old: Entry | Gone, size: int) -> None:
        new = replace(old.registration, generation=self._now.position)
        new = self._after_return(old, new)
        entry = self._new_entry(new, max(self._now.at_ms, old.heartbeat_ms), size)
        cause = "revived by heartbeat"
        if any(not other.expired for other in self._behind(entry.identity)):
            status = self._own[entry.identity][:2]
        elif entry.is_probed:
            status = self._asserted(entry, new.initial_status, cause)
        else:  # Without a probe it was not kept, so ``old`` is a tombstone.
            status = (old.status, cause)
        self._say("revived", entry.registration, cause)
        self._admit(entry, status)

    def _expire(self, item: Expiry, schema: int) -> Code:
        entry = self._find(item.service_id)
        if entry is None:
            return Code.UNKNOWN_SERVICE_ID
        registration = entry.registration
        if registration.generation != item.generation:
            return Code.STALE_GENERATION
        if entry.renewed_at > item.renewed_at:
            return Code.RENEWED_SINCE
        checked = entry.is_probed
        what = "heartbeat or passing check" if checked else "heartbeat"
        cause = f"lease_expired: no {what} for {item.after_s:g} s"
        if entry.expired:
            cause = f"deregistered: unhealthy for {item.after_s:g} s"
        living = [e for e in self._behind(entry.identity) if not e.expired]
        if schema > 1 and checked and living == [entry]:
            entry.expired = True
            entry.renewed_at = self._now.position
            status, before, _ = self._own[entry.identity]
            if status is Status.UNHEALTHY:
                cause = f"{cause}; before: {before}"[:256]
            self._say("expired", registration, cause)
            fails = status is Status.UNHEALTHY and not before.startswith("reported ")
            if fails and self.schema >= 9:
                self._look(entry.identity)
            else:
                self._turn(entry.identity, Status.UNHEALTHY, cause)
            return Code.OK
        self._say("expired", registration, cause)
        gone = self._drop(entry, cause)
        if schema == 1:  # As the version said that wrote it.
            position = registration.generation
            gone = replace(gone, position=position, cause="lease_expired")
        self._bury(self._gone, gone)
        return Code.OK

    # Drains and maintenance

    def _drain(self, key: Key, command: Drain) -> Code:
        known = key in self._drains
        if not known and key not in self._addresses:
            return Code.UNKNOWN_SERVICE_ID
        most = self._most(self._limits.drains, command.uses_reserve)
        if not known and len(self._drains) >= most:
            return Code.TOO_MANY_DRAINS
        position, at_ms = self._now.position, self._now.at_ms
        drain = Drained(command.reason, at_ms, position, command.limit_seconds)
        self._drains.pop(key, None)
        self._drains[key] = drain
        self._look_at(key)
        return Code.OK

    def _undrain(self, key: Key, command: Undrain) -> Code:
        drain = self._drains.get(key)
        resumed = [e for e in self._entries if e.address == key and e.maintenance]
        if command.drained_at:  # The end of a time limit ends no maintenance.
            resumed = []
        if command.service_id and self.schema >= 9:
            named = self._find(command.service_id)
            resumed = [e for e in resumed if named and e.identity == named.identity]
        if not drain and not resumed:
            return Code.NOT_DRAINED
        if drain and command.drained_at not in (0, drain.position):
            return Code.STALE_GENERATION
        self._drains.pop(key, None)
        if key in self.vacated and not self.vacated[key][1]:
            del self.vacated[key]
        for entry in resumed:
            entry.maintenance = None
        self._look_at(key, command.cause)
        return Code.OK

    def _set_maintenance(self, command: SetMaintenance) -> Code:
        entry = self._find(command.service_id)
        if entry is None or command.name not in ("", entry.registration.name):
            return Code.UNKNOWN_SERVICE_ID
        old, new = entry.maintenance, None
        if command.is_on:
            new = Drained(command.reason, command.at_ms, self._now.position)
        if old is new or (old and new and old.reason == new.reason):
            return Code.UNCHANGED
        guests = self._guests(entry.identity)
        entry.maintenance = new
        self._look(entry.identity, "" if new else "maintenance is over", guests)
        return Code.OK

    # Forgetting

    def _forget(self, before: int) -> int:
        """Forget what is old; the ended do not count, as replicas may differ there."""
        self._ended.forget(before, FORGOTTEN_AT_ONCE)
        self._claims.forget(before)
        self._forget_policies(before)
        count = self._gone.forget(before, FORGOTTEN_AT_ONCE)
        for key, drain in self.drains():
            idle_since = max(drain.position, drain.left_at)
            is_old = idle_since < before and key not in self._addresses
            if is_old and count < FORGOTTEN_AT_ONCE:
                del self._drains[key]
                count += 1
        for key, (position, is_lost) in list(self.vacated.items()):
            if position < before:
                del self.vacated[key]
                if key in self._drains or self._depends_on_failover(key[0]):
                    self.vacated[key] = self._now.position, is_lost
        return count

    def _trim(self, kind: Past, keep: int) -> None:
        """Tests have fewer records than one command removes. Other kinds we lack."""
        match kind:
            case Past.GONE:
                self._gone.all = self._gone.all[::-1][:keep][::-1]
            case Past.ENDED:
                self._ended.all = self._ended.all[::-1][:keep][::-1]
            case Past.HISTORY:
                self._diary.trim(keep)
            case Past.CLAIMS:
                self._claims.trim(keep)
            case Past.VACATED:
                while len(self.vacated) > keep:
                    del self.vacated[next(iter(self.vacated))]
            case Past.POLICIES:
                while len(dict(past := self._past_changes())) > keep:
                    lost = [pair for pair in past if pair[0] == past[0][0]]
                    kept = [one for one in self.policy_changes if one not in lost]
                    self.policy_changes = kept

    def _depends_on_failover(self, name: str) -> bool:
        record = self._policy_of(name)
        has_copy = any(n.lower().startswith(f"{name.lower()}@") for n in self.names())
        has_failover = has_copy or bool(record and record.policy.failover)
        return has_failover and all(one.is_ejected for one in self._healthy(name))
