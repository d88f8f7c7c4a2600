"""Setbacks: what has recently gone wrong with each service (since schema 12).

    losses     instances that ended without deregistering, until others replace them
    failures   the addresses of the service's latest failures, in order
    flaps      how often each address has failed (since schema 13)
    crashes    a crash loop: each lost instance started after the previous one failed
    relapses   a series of outages, each soon after the last
    looks      lookups that found no instance, until there are enough for an outage

This module only records the facts. ``registry.diagnosis.service_states.verdict``
derives the service's state from them.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import msgspec
from msgspec.structs import replace

from registry.model import Instance, Registration, ServiceName, Status, Transition
from registry.state.catalog.causes.cause_kinds import (
    EXPIRIES,
    LOSSES,
    CauseKind,
    kind_of,
)
from registry.state.catalog.commands import Key
from registry.state.catalog.expiring import ExpiringMap, Retention
from registry.state.catalog.instances.history import History
from registry.state.catalog.outages.outage_kinds import Reason, ServiceState
from registry.state.catalog.outages.outages import Outage, fails
from registry.state.catalog.records import Lease, StoredService, When
from registry.state.catalog.rules import SchemaOf, SchemaRules
from registry.state.catalog.store import Section, Store, free
from registry.support.names.addresses import host_port

# A deployment starts the new instance first, and may then kill the old one. So an
# instance that started shortly before another one failed counts as its replacement.
# "Shortly" means within the last fifth (1 / LAST_PART) of the failed instance's life,
# and at most SUCCESSOR_WITHIN_MS before the failure.
SUCCESSOR_WITHIN_MS, LAST_PART = Retention.TEN_MINUTES * 1_000, 5
# Instances that start within this time of each other count as started together. Of two
# such instances, neither counts as the replacement or the restart of the other, even if
# one fails at once.
SIBLINGS_WITHIN_MS = 2_000
MAX_ADDRESSES = 16
# A service counts as crashing after this many events in quick succession: outages,
# crashes, or failures at one address.
CRASHES = 3
# After this many lookups that find no instance, the catalog assumes that callers need
# the service, and marks it as down. A person who just looks at the service's state
# makes fewer lookups than this.
LOOKS_OF_A_MISS = 4
# Used to tell status transitions from other history entries, such as those of breakers.
_STATUSES = frozenset(status.value for status in Status)


class _Stored(
    msgspec.Struct, frozen=True, gc=False, array_like=True, forbid_unknown_fields=True
):
    position: int


class Losses(_Stored, frozen=True, gc=False):
    """The instances of a service that ended without deregistering.

    ``at_ms``, ``address`` and ``cause`` describe the latest of these losses.
    """

    # How many lost instances are not replaced yet.
    count: int
    # The baseline number of addresses. Each address that the service gains beyond this
    # number counts as the replacement of one lost instance.
    level: int
    at_ms: int
    address: str
    cause: str
    # ``old`` is the older part of ``count``: the instances that were lost at or before
    # the time ``old_ms``. Counting them separately allows ``_carried`` to forget them
    # after an hour. A new instance makes up for a recent loss first, and for an old
    # loss only if no recent one is left.
    old: int
    old_ms: int

    @property
    def term(self) -> Retention:
        """How long the record is kept.

        That is an hour, or ten minutes once all lost instances are replaced. During
        those ten minutes, the record prevents one new instance from counting as the
        replacement of two lost instances.
        """
        return Retention.HOUR if self.count else Retention.TEN_MINUTES


class Failures(_Stored, frozen=True, gc=False):
    """A service's latest instance failures, with the ``cause`` of the newest one."""

    # The address of each failure, oldest first.
    addresses: tuple[str, ...]
    cause: str

    @property
    def term(self) -> Retention:
        """How long the record is kept after the latest failure."""
        return Retention.MINUTES


class Flap(_Stored, frozen=True, gc=False):
    """The failures of one address, each soon after the one before."""

    service: ServiceName
    address: str
    count: int
    cause: str

    @property
    def term(self) -> Retention:
        """How long the record is kept after the latest failure of this address."""
        return Retention.MINUTES


class Flaps(ExpiringMap[Flap]):
    """A record for each of a service's addresses that has failed lately.

    A full map accepts no new address, and does not drop its oldest record to make room.
    Otherwise, if more addresses kept failing than the map can hold, each record would
    be dropped before it counted a second failure. While the map is full, ``Failures``
    still records a few addresses of each service.
    """

    def __init__(self, max_of_term: int) -> None:
        super().__init__(max_of_term)
        self.of_service: dict[ServiceName, dict[ServiceName, Flap]] = {}

    def add(
        self, service: ServiceName, position: int, address: str, cause: str
    ) -> None:
        """Count a failure."""
        former = self.get(key := _flap_key(service, address))
        if former or len(self) < self._max_of_term:
            count = former.count + 1 if former else 1
            self.put(key, Flap(position, service, address, count, cause))

    def of(self, service: ServiceName) -> list[Flap]:
        """Return the records of a service, oldest first."""
        return list(self.of_service.get(service, {}).values())

    def put(self, name: ServiceName, record: Flap) -> None:
        super().put(name, record)
        self.of_service.setdefault(record.service, {})[name] = record

    def drop(self, name: ServiceName) -> None:
        if (former := self.get(name)) is not None:
            super().drop(name)
            del self.of_service[former.service][name]
            if not self.of_service[former.service]:
                del self.of_service[former.service]


def _flap_key(service: ServiceName, address: str) -> ServiceName:
    return ServiceName(f"{service} {address}")


class Crashes(_Stored, frozen=True, gc=False):
    """A crash loop: a program that keeps restarting, perhaps at new addresses.

    The instances of its earlier runs may still be listed, so the service need not have
    an outage between the crashes.
    """

    count: int
    # When the first and the last crash happened. The address and cause are those of the
    # last crash.
    since_ms: int
    failed_ms: int
    address: str
    cause: str

    @property
    def term(self) -> Retention:
        """How long the record is kept after the latest counted crash."""
        return Retention.MINUTES


class Relapses(_Stored, frozen=True, gc=False):
    """A series of outages caused by failures, in quick succession."""

    count: int
    # When the first outage of the series began.
    since_ms: int
    last: Outage
    # True if the service was down again when this record would have expired. The record
    # is then kept until the service lists an instance.
    is_held: bool = False

    @property
    def term(self) -> Retention:
        """How long the record is kept after the service lists an instance again."""
        return Retention.HELD if self.is_held else Retention.MINUTES


class Looks(_Stored, frozen=True, gc=False):
    """Lookups that found nothing since the service last listed an instance."""

    count: int
    since_ms: int

    @property
    def is_miss(self) -> bool:
        """True if enough lookups found nothing to show that the service is needed.

        Normally the lookup that reaches this threshold marks the service as down and
        deletes this record. So this can be True only for a service that is failed over,
        where the record stays and keeps counting.
        """
        return self.count >= LOOKS_OF_A_MISS

    @property
    def term(self) -> Retention:
        """How long the record is kept after the latest empty lookup."""
        return Retention.MINUTES if self.is_miss else Retention.HOUR


class InstanceFailure(msgspec.Struct, frozen=True, gc=False):
    """A failure of an instance, for listeners. The catalog does not store it."""

    service: ServiceName
    version: str
    address: str
    # Wall times: when the instance became healthy, when it failed, and when the failure
    # was noticed.
    up_ms: int
    failed_ms: int
    at_ms: int
    # True if the instance has since deregistered normally, so this failure was part of
    # its shutdown.
    is_withdrawn: bool


class Setbacks(Store):
    """What has recently gone wrong with each service, such as failures and crashes.

    ``flaps`` is keyed by service and address, and the other maps by service name.
    """

    def __init__(self, max_of_term: int, history: History) -> None:
        self._history = history
        self.losses = ExpiringMap[Losses](max_of_term)
        self.failures = ExpiringMap[Failures](max_of_term)
        self.flaps = Flaps(max_of_term)
        self.crashes = ExpiringMap[Crashes](max_of_term)
        self.relapses = ExpiringMap[Relapses](max_of_term)
        self.looks = ExpiringMap[Looks](max_of_term)
        # The failures in the current log entry, kept until listeners have received
        # them.
        self.fresh: list[InstanceFailure] = []
        # The maps from which ``dismiss`` removes a service's record by its name.
        self._failed: tuple[ExpiringMap[Any], ...] = (
            self.losses,
            self.failures,
            self.crashes,
            self.relapses,
        )
        self.maps: tuple[ExpiringMap[Any], ...] = (
            *self._failed,
            self.looks,
            self.flaps,
        )

    def __len__(self) -> int:
        return sum(map(len, self.maps))

    def drop_oldest(self) -> None:
        """Remove the oldest record of the map that has the most records."""
        max(self.maps, key=len).drop_oldest()

    def follow_instance(
        self, service: StoredService, line: Transition, before: Instance, alive_ms: int,
        rules: SchemaRules, *, is_job: bool, is_unreplaced: bool,
    ) -> None:  # fmt: skip
        """Record that an instance has failed, or has ended without deregistering.

        ``line`` is the instance's transition, and ``before`` is the instance as it was
        until then. If its lease has ended, ``alive_ms`` is the time of the lease's last
        renewal, or 0 if it was never renewed.

        Pass ``is_job=True`` if the service is allowed to have no instance. Nothing is
        then recorded unless the instance was reported as crashed.

        Pass ``is_unreplaced=True`` if none of the service's existing instances may
        count as the replacement of the lost one.
        """
        name, kind = service.name, kind_of(line.cause)
        was_failing = fails(before.status, before.cause)
        is_lost = not line.after and kind in LOSSES
        if before.status is Status.DRAINING:
            return
        if is_job and kind is not CauseKind.CRASHED:
            return
        failed_ms = _failed_ms(before, line, alive_ms)
        if is_lost and (name, line.host, line.port) not in service.shown:
            after_ms = _successors_after_ms(before, failed_ms)
            self._lose(service, line, line.at_ms if is_unreplaced else after_ms)
            if not is_job:
                self._crash(name, line, began_ms(before), failed_ms)
        elif is_lost and kind in EXPIRIES:
            # A registration has expired, but its address still has an instance. If that
            # was a restart, ``follow_restart`` records it.
            return
        if not was_failing and (is_lost or fails(line.after, line.cause)):
            self._fail(name, line.position, _address(line), line.cause, rules)
            if (up_ms := self._up_ms(before, is_lost=is_lost)) is not None:
                self._announce(before.registration, (up_ms, failed_ms, line.at_ms))
        elif not line.after and not is_lost:
            self._clear_failures(name, _address(line))
            if was_failing:
                times = (0, failed_ms, line.at_ms)
                self._announce(before.registration, times, is_withdrawn=True)

    def follow_restart(
        self, service: StoredService, killed: Lease, when: When, cause: str,
        rules: SchemaRules,
    ) -> None:  # fmt: skip
        """Record that a program was killed and restarted before its old lease expired.

        Readers never saw the address disappear. Still, if the service has no other
        healthy address, the restart is recorded as a past outage.
        """
        r = killed.registration
        address = host_port(r.host, r.port)
        self._announce(r, (r.registered_at_ms, killed.heartbeat_ms, when.at_ms))
        self._fail(service.name, when.position, address, cause, rules)
        if service.healthy == 1:
            began = (when.position, when.at_ms, cause, address)
            outage = Outage(ServiceState.DOWN, *began, Reason.ENDED, when.position)
            self.follow_listed(service.name, outage, when.position)

    def was_off(self, key: Key, position: int) -> bool:
        """True if an address was drained or failing just before a log position."""
        for line in reversed(self._history.of(key[0])):
            is_status = line.after in _STATUSES and line.position < position
            if is_status and (line.host, line.port) == key[1:]:
                return line.after == Status.DRAINING or fails(line.after, line.cause)
        return False

    def crashing_addresses(self, name: ServiceName) -> set[str]:
        """Return the addresses at which a service keeps failing."""
        records: list[Flap | Crashes | None]
        records = [*self.flaps.of(name), self.crashes.get(name)]
        return {one.address for one in records if one and one.count >= CRASHES}

    def _up_ms(self, failed: Instance, *, is_lost: bool) -> int | None:
        """Return when a failed instance had become healthy.

        Returns None if it was not healthy before the failure, for example because it is
        just slow to start.
        """
        r = failed.registration
        if is_lost or failed.status is Status.HEALTHY:
            return max(failed.since_ms, r.registered_at_ms)
        # An instance that was not healthy just now may still have worked: when a Eureka
        # client reports DOWN, its instance goes from healthy through "starting" to
        # unhealthy. So look at the last two transitions.
        lines = [t for t in self._history.of(r.name) if t.service_id == r.service_id]
        if not any(t.before == Status.HEALTHY for t in lines[-2:]):
            return None
        return max([t.at_ms for t in lines if t.after == Status.HEALTHY], default=0)

    def _announce(
        self,
        r: Registration,
        times: tuple[int, int, int],
        *,
        is_withdrawn: bool = False,
    ) -> None:
        at = host_port(r.host, r.port)
        self.fresh.append(InstanceFailure(r.name, r.version, at, *times, is_withdrawn))

    def _fail(
        self, name: ServiceName, position: int, address: str, cause: str,
        rules: SchemaRules,
    ) -> None:  # fmt: skip
        if rules.failures_by_address:
            self.flaps.add(name, position, address, cause)
        former = self.failures.get(name)
        addresses = (*(former.addresses if former else ()), address)
        self.failures.put(name, Failures(position, addresses[-MAX_ADDRESSES:], cause))

    def _crash(
        self, name: ServiceName, line: Transition, from_ms: int, failed_ms: int
    ) -> None:
        """Count a lost instance as the next crash in its service's crash loop.

        ``from_ms`` is when the instance started, and ``failed_ms`` is when it failed.
        """
        former = self.crashes.get(name)
        # Two cases do not count. If the start time is not earlier than the failure, the
        # instance registered again at the moment when it failed, and its real start
        # time is unknown. And if the instance started before the previous crash, it is
        # not a restart after that crash.
        if from_ms >= failed_ms or (former and from_ms <= former.failed_ms):
            return
        failed_ms = max(failed_ms, from_ms + SIBLINGS_WITHIN_MS)
        count, since_ms = (former.count, former.since_ms) if former else (0, failed_ms)
        last = (failed_ms, _address(line), line.cause)
        self.crashes.put(name, Crashes(line.position, count + 1, since_ms, *last))

    def _lose(self, service: StoredService, line: Transition, after_ms: int) -> None:
        former, left = self.losses.get(service.name), len(service.shown)
        newest = next(reversed(service.shown.values()), None)
        if newest is None or began_ms(newest) <= after_ms:
            level = left
        elif former is None:
            # Counting replacements scans all instances, so it is done only for the
            # first loss of a series.
            lines = self._history.of(service.name)
            level = left - _successors(service, line, lines, after_ms)
        else:
            level = min(former.level - 1, left)
        count, old, old_ms = _carried(former, line.at_ms) if former else (0, 0, 0)
        last = (line.at_ms, _address(line), line.cause)
        self.losses.put(
            service.name, Losses(line.position, count + 1, level, *last, old, old_ms)
        )

    def successors(
        self, service: StoredService, line: Transition, failed: Instance | None,
        failed_ms: int,
    ) -> tuple[int, int]:  # fmt: skip
        """Count the instances that have already started as replacements of ``failed``.

        Returns a pair: the time after which an instance must have started to count as a
        replacement, and the number of replacements.
        """
        if failed is None:
            return failed_ms, 0
        after_ms = _successors_after_ms(failed, failed_ms)
        if began_ms(next(reversed(service.shown.values()))) <= after_ms:
            return after_ms, 0
        lines = self._history.of(service.name)
        return after_ms, _successors(service, line, lines, after_ms)

    def follow_replaced_end(self, name: ServiceName) -> None:
        """Record the removal of a dead instance that others have already replaced.

        This does not count as a loss. But the service now has one address less, so the
        baseline ``Losses.level`` goes down by one.
        """
        if (former := self.losses.get(name)) is not None and former.level:
            self.losses.put(name, replace(former, level=former.level - 1))

    def _clear_failures(self, name: ServiceName, address: str) -> None:
        """Forget the failures at an address whose instance has deregistered normally.

        Many programs turn unhealthy while they shut down, which is no real failure.
        """
        if name in self.flaps.of_service:
            self.flaps.drop(_flap_key(name, address))
        if (former := self.failures.get(name)) is None:
            return
        if others := tuple([one for one in former.addresses if one != address]):
            self.failures.put(name, replace(former, addresses=others))
        else:
            self.failures.drop(name)

    def follow_size(self, service: StoredService, position: int) -> None:
        """Reduce a service's count of lost instances if the service has grown again.

        Each address beyond the baseline ``Losses.level`` replaces one lost instance.
        """
        former = self.losses.get(service.name)
        if former is None:
            return
        if (new := min(former.count, len(service.shown) - former.level)) > 0:
            losses = replace(former, count=former.count - new, level=former.level + new)
            if not losses.count:
                losses = replace(losses, position=position)
            self.losses.put(service.name, losses)

    def follow_listed(
        self, name: ServiceName, outage: Outage | None, position: int
    ) -> None:
        """Note that a service lists an instance, which ends ``outage`` if given."""
        self.looks.drop(name)
        former = self.relapses.get(name)
        if outage is not None and outage.reason is not Reason.MISSED:
            count = former.count + 1 if former else 1
            since_ms = former.since_ms if former else outage.since_ms
            self.relapses.put(name, Relapses(position, count, since_ms, outage))
        elif former is not None and former.is_held:
            self.relapses.drop(name)

    def last_failure(self, name: ServiceName) -> int:
        """Return the log position of a service's newest failure record, or 0.

        This looks at the same records that ``dismiss`` removes.
        """
        records = [each.get(name) for each in self._failed] + self.flaps.of(name)[-1:]
        return max([one.position for one in records if one is not None], default=0)

    def dismiss(self, name: ServiceName) -> None:
        """Forget a service's lost instances, failures, crashes and repeated outages."""
        for each in self._failed:
            each.drop(name)
        for one in self.flaps.of(name):
            self.flaps.drop(_flap_key(name, one.address))

    def sections(self) -> Iterator[Section]:
        yield self.losses.section("losses", tuple[ServiceName, Losses])
        yield self.failures.section("failures", tuple[ServiceName, Failures])
        yield self.crashes.section("crashes", tuple[ServiceName, Crashes])
        yield self.relapses.section("relapses", tuple[ServiceName, Relapses])
        yield self.looks.section("looks", tuple[ServiceName, Looks])
        yield self.flaps.section(
            "flaps", tuple[ServiceName, Flap], SchemaOf.failures_by_address
        )

    def discard(self, count: int) -> bool:
        return free(count, *self.maps)


def _carried(former: Losses, at_ms: int) -> tuple[int, int, int]:
    """Decide how many earlier losses still count when another instance is lost.

    Returns the values of ``count``, ``old`` and ``old_ms`` for the new ``Losses``
    record, not yet including the new loss.

    A record expires an hour after its latest loss, so each new loss extends its life.
    Losses that are older than an hour must therefore be dropped here. Otherwise a large
    service that loses and replaces an instance twice an hour would keep its old losses
    forever.
    """
    count, old = former.count, min(former.old, former.count)
    if old and at_ms - former.old_ms < Retention.HOUR * 1_000:
        return count, old, former.old_ms
    return count - old, count - old, former.at_ms


def _failed_ms(lost: Instance, line: Transition, alive_ms: int) -> int:
    """Return when a lost instance has failed, as far as that is known."""
    if lost.status is Status.UNHEALTHY:
        return lost.since_ms
    is_silent = kind_of(line.cause) is CauseKind.LEASE_EXPIRED
    return alive_ms if alive_ms and is_silent else line.at_ms


def _successors_after_ms(lost: Instance, failed_ms: int) -> int:
    """Return the time after which an instance must start to replace ``lost``."""
    if lost.registration.copy is not None and lost.status is Status.UNHEALTHY:
        # The lost instance's start time is unknown: when the instance failed, its sync
        # registered it again, which overwrote that time. So count only instances that
        # started after the failure as replacements.
        return failed_ms
    within_ms = min(SUCCESSOR_WITHIN_MS, (failed_ms - began_ms(lost)) // LAST_PART)
    return max(began_ms(lost) + SIBLINGS_WITHIN_MS, failed_ms - within_ms)


def _successors(
    service: StoredService, loss: Transition, lines: Sequence[Transition], after_ms: int
) -> int:
    """Count the new addresses that may have replaced a lost instance in advance.

    ``loss`` is the transition by which the instance was lost, and ``lines`` is the
    service's history. An address counts if its instance started after ``after_ms``. It
    does not count if the instance has just restarted at the same address, or has taken
    the place of another instance that left.
    """
    first = {(t.host, t.port): t.before for t in lines[::-1] if t.at_ms > after_ms}
    first.pop((loss.host, loss.port), None)
    were_listed = {
        (service.name, *at) for at, was in first.items() if was == Status.HEALTHY
    }
    new = {key for key, one in service.shown.items() if began_ms(one) > after_ms}
    gone = [key for key in were_listed if key not in service.shown]
    return max(0, len(new - were_listed) - len(gone))


def began_ms(instance: Instance) -> int:
    """Return when an instance began, as far as that is known.

    Registering again resets only ``registered_at_ms``, and a new status resets only
    ``since_ms``, so the earlier of the two is used.
    """
    return min(instance.registration.registered_at_ms, instance.since_ms)


def _address(line: Transition) -> str:
    return host_port(line.host, line.port)
