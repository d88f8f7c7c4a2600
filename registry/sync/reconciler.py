"""Updates a sync's copies in the registry so that they match the source's list.

1. The reconciler writes only while the source has a complete, current list.
2. It writes new copies before it removes old ones, so that a service that moves is
   never empty. There is one exception: if another instance has become a service's
   leader, the old leader's copy loses the tag ``leader`` first. That way, the service
   never has two leaders.
3. If the registry refuses a new copy, the reconciler keeps the old copies that the new
   one might replace. It does not keep them if the source reports the new copy as
   unhealthy, or if the catalog is full and they must make room.
4. The reconciler keeps no state on disk. It regularly sends the registry a *report*,
   which renews the sync's lease, and the response has a checksum of the copies. If that
   is not the expected checksum, the reconciler reads the copies again. This is how it
   notices that the cluster was restored, that a copy was deregistered, or that a write
   with an unknown outcome took effect.
"""

import os
import secrets
import socket
import time
from collections.abc import Callable, Mapping, Sequence
from itertools import islice
from typing import Literal

import msgspec
from msgspec.structs import replace

from registry.errors import BodyTooLarge, CatalogFull, SelfRegistered
from registry.state.catalog import limits
from registry.state.catalog.syncs.syncs import REPORT_EACH_S, checksum_of
from registry.support.names.remote_names import is_remote
from registry.sync.source import Source
from registry.sync.source_listing import SourceListing, WantedInstance, stored
from registry.sync.target_registry import TargetRegistry, batches, is_too_large
from registry.wire.syncs import Copy, CopyRemark

# The maximum number of refused copies that are retried with each report to the
# registry.
MAX_RETRIED = 500
_FULL = frozenset(kind.code for kind in CatalogFull.__subclasses__())

Result = Literal["added", "changed", "removed", "self_registered"]


class Change(msgspec.Struct, frozen=True):
    """What was done with one copy or, in a dry run, would be done."""

    result: Result
    copy: Copy
    health_problem: str = ""
    warnings: Sequence[str] = ()


class Reconciler:
    """Writes one source's copies.

    Only one task may use it. Its methods raise RegistryError, and are safe to retry.
    """

    def __init__(
        self,
        source: Source,
        target: TargetRegistry,
        on_change: Callable[[Change], None],
        *,
        ttl_s: float,
        is_dry_run: bool = False,
    ) -> None:
        self._source = source
        self._target = target
        self._on_change = on_change
        self._ttl_s = ttl_s
        self._is_dry_run = is_dry_run
        process = f"{socket.gethostname()[:64]} pid {os.getpid()}"
        self._holder = f"{process} #{secrets.token_hex(4)}"
        self._term = 0
        self._keeps_machines = True
        # True until the registry has accepted a report with the source's identity.
        self._must_report = not is_dry_run
        self._reported_identity = source.identity
        # True while the registry's copies match the last listing, apart from the copies
        # that were refused.
        self._is_in_step = False
        self._refused: dict[str, tuple[WantedInstance, CopyRemark]] = {}
        self._duplicates: list[str] = []
        self._registry_problems: Sequence[str] = ()
        self.listing = SourceListing(())
        self.known: dict[str, Copy] = {}
        self.report_due_s = 0.0

    def problems(self) -> list[str]:
        """Return why parts of the source are unlisted or outdated."""
        return [*self._registry_problems, *self._own_problems()]

    def _own_problems(self) -> list[str]:
        refusals = (
            f"{wanted.origin}: {remark.detail or remark.code}"
            for wanted, remark in self._refused.values()
            if remark.code != SelfRegistered.code
        )
        no_room = self._source.reserved.problems
        return [*self.listing.problems, *self._duplicates, *refusals, *no_room]

    async def report(self, *, is_stopping: bool = False) -> None:
        """Renew or acquire the sync's lease, unless another process holds it."""
        source, problems, now_s = self._source, self._own_problems(), time.monotonic()
        report = {
            "kind": source.kind,
            "holder": stored(self._holder),
            "identity": source.identity,
            "ttl_seconds": self._ttl_s,
            "source_error": stored(source.error),
            "source_age_seconds": now_s - source.failed_at_s if source.error else 0,
            "problems": [stored(one) for one in problems[: limits.MAX_SYNC_PROBLEMS]],
            "problem_count": len(problems),
            "stopping": is_stopping,
            **source.report_fields(),
        }
        if source.partial_error:
            report["partial_error"] = stored(source.partial_error)
            report["partial_age_seconds"] = now_s - source.failed_at_s
            report["partial_empty"] = not source.outdates(self.known.values())
        held = await self._target.report(source.name, report)
        self._term, self._must_report = held.term, bool(report["source_error"])
        self._reported_identity = str(report["identity"])
        self._registry_problems = held.problems
        expected = sum(checksum_of(i, one.digest) for i, one in self.known.items())
        is_upgraded = held.keeps_machines and not self._keeps_machines
        if (held.checksum != expected or is_upgraded) and not is_stopping:
            await self.read_copies()
        self._keeps_machines = held.keeps_machines
        if not is_stopping:
            await source.reserved.follow(self._target, source.name, held.names_checksum)
        self.report_due_s = now_s + REPORT_EACH_S

    async def read_copies(self) -> None:
        """Learn which copies the registry has."""
        self.known = await self._target.copies(self._source.name)
        self._is_in_step = False
        self._source.recall(self.known.values())
        if self._is_dry_run:
            await self._source.reserved.look(self._target, self._source.name)

    async def retry_refused(self) -> None:
        """Check whether refused copies would be accepted now. This writes nothing."""
        sendable = (w for w, r in self._refused.values() if r.code != BodyTooLarge.code)
        for batch in batches(list(islice(sendable, MAX_RETRIED))):
            remarks = await self._preview(batch)
            refusals = {one.service_id: one for one in remarks if one.code}
            for wanted in batch:
                del self._refused[wanted.service_id]
                if remark := refusals.get(wanted.service_id):
                    self._refused[wanted.service_id] = (wanted, remark)
                else:
                    self._is_in_step = False

    async def reconcile(self) -> None:
        """Write the difference between the source's list and the copies."""
        source = self._source
        while not (source.error or self._is_dry_run) and (
            self._must_report or source.identity != self._reported_identity
        ):
            await self.report()
        if source.error:
            return
        name, reserved, copies = source.name, source.reserved, self.known
        reserved.copies = copies.values()
        listing = source.partial_listing() if self._is_in_step else source.listing()
        self.listing, self._is_in_step = listing, False
        wanted = self._without_rivals(self._by_id(listing.wanted), listing)
        self._refused = {
            service_id: refusal
            for service_id, refusal in self._refused.items()
            if (listing.only is not None and service_id not in listing.only)
            or (service_id in wanted and wanted[service_id].digest == refusal[0].digest)
        }
        if not self._is_dry_run:
            known_now = self._known_in(listing).values()
            for batch in batches(source.deposed(listing, known_now)):
                await self._put(batch)
        put = []
        for service_id, one in wanted.items():
            known = self.known.get(service_id)
            if (
                known and self._is_up_to_date(known, one)
            ) or service_id in self._refused:
                continue
            is_as_healthy = known and (known.trouble or "") == one.health_problem
            if is_as_healthy and listing.lacks_details(one.origin):
                continue
            if is_too_large(one):
                why = "it is far too large"
                remark = CopyRemark(service_id, code=BodyTooLarge.code, detail=why)
                self._refused[service_id] = (one, remark)
            else:
                put.append(one)
        if not self._is_dry_run:
            await reserved.reserve(self._target, name, self._term, listing.owners)
        elif is_remote(name):
            # Send an empty preview, to learn whether the registry would refuse the link
            # itself.
            await self._preview(())
        for batch in batches(put):
            await self._put(batch)
        by_crash: dict[str, list[Copy]] = {}
        for known in self._ended(wanted, listing):
            crashed = stored(listing.crash_of(known.origin))
            by_crash.setdefault(crashed, []).append(known)
        # Remove the cleanly stopped instances first, and the crashed ones last. The
        # registry looks at how a service's last instance ended to decide whether the
        # service is down, so a crash must not be followed by a clean stop.
        for crashed, ended in sorted(by_crash.items()):
            for at in range(0, len(ended), limits.MAX_COPIES_AT_ONCE):
                await self._remove(ended[at : at + limits.MAX_COPIES_AT_ONCE], crashed)
        # The writes above may have sent a report, and a report may reload the copies
        # into a new ``known`` dict. In that case we cannot assume that the copies match
        # the listing.
        self._is_in_step = self.known is copies

    def _known_in(self, listing: SourceListing) -> Mapping[str, Copy]:
        """Return the known copies that a listing covers."""
        if listing.only is None:
            return self.known
        return {i: self.known[i] for i in listing.only if i in self.known}

    def _is_up_to_date(self, known: Copy, wanted: WantedInstance) -> bool:
        """True if the copy need not be written again."""
        is_same = known.digest == wanted.digest
        # In a dry run, do not compare the copy's machine: the dry run may be on a
        # different machine than the real sync.
        if not is_same or self._is_dry_run or known.machine is msgspec.UNSET:
            return is_same
        if not wanted.machine:
            return not known.machine
        # The copy is up to date if it has all the machine names and addresses that the
        # sync finds now. It may have more, because the sync may not find all addresses
        # while its machine is still booting.
        return set(known.machine).issuperset(wanted.machine)

    def _by_id(self, wanted: Sequence[WantedInstance]) -> dict[str, WantedInstance]:
        """Return the wanted instances by id, and record duplicate ids as problems.

        If two different instances have the same id, prefer the one whose copy is
        already in the registry. Otherwise the first one wins.
        """
        found: dict[str, WantedInstance] = {}
        self._duplicates = []
        for one in wanted:
            first = found.setdefault(one.service_id, one)
            if first.digest == one.digest:
                continue
            known = self.known.get(one.service_id)
            if known and known.origin == one.origin != first.origin:
                found[one.service_id] = one
            self._duplicates.append(
                f"{first.origin} and {one.origin} both have the id {one.service_id};"
                " only one of them is listed"
            )
        return found

    def _without_rivals(
        self, wanted: dict[str, WantedInstance], listing: SourceListing
    ) -> dict[str, WantedInstance]:
        """Return ``wanted`` without the instances that would overwrite a kept copy.

        The listing can ask to keep the copies of an origin, such as a file that is
        broken for now. An instance from another origin must not take the id of such a
        copy.
        """
        kept = {
            service_id
            for service_id, known in self._known_in(listing).items()
            if (one := wanted.get(service_id)) is None or one.origin != known.origin
            if listing.keeps(known.origin)
        }
        if not kept:
            return wanted
        return {i: one for i, one in wanted.items() if i not in kept}

    def _ended(
        self, wanted: dict[str, WantedInstance], listing: SourceListing
    ) -> list[Copy]:
        undecided: set[object] = set()
        for one, remark in self._refused.values():
            if remark.code != SelfRegistered.code and not one.health_problem:
                # If a new copy is refused, the old copies that it would replace
                # normally stay. But if it was refused because the catalog is full, they
                # are removed to make room for it.
                is_full = remark.code in _FULL
                undecided |= {one.service_id} if is_full else _traits(one.as_copy())
        return [
            known
            for service_id, known in self._known_in(listing).items()
            if service_id not in wanted or service_id in self._refused
            if undecided.isdisjoint(_traits(known)) and not listing.keeps(known.origin)
        ]

    async def _put(self, batch: list[WantedInstance]) -> None:
        if self._is_dry_run:
            answered = await self._preview(batch)
        else:
            answered = await self._write(batch, ())
        remarks = {one.service_id: one for one in answered}
        for wanted in batch:
            service_id, copy = wanted.service_id, wanted.as_copy()
            remark = remarks.get(service_id) or CopyRemark(service_id)
            if remark.code:
                self._refused[service_id] = (wanted, remark)
                if remark.code == SelfRegistered.code:
                    self._on_change(Change("self_registered", copy))
                continue
            result: Result = "changed" if service_id in self.known else "added"
            if remark.waiting:
                result = "self_registered"
            self.known[service_id] = replace(copy, waiting=bool(remark.waiting))
            warnings = remark.warnings or ()
            self._on_change(Change(result, copy, wanted.health_problem, warnings))

    async def _remove(self, batch: list[Copy], crashed: str) -> None:
        refused: set[str] = set()
        if not self._is_dry_run:
            remarks = await self._write((), [one.service_id for one in batch], crashed)
            refused = {one.service_id for one in remarks}
        for known in batch:
            # Remove the copy from ``known`` even if the registry refused to remove it.
            # If the sync's token may not remove a copy, the registry also leaves that
            # copy out of the sync's list of copies, and reports a problem instead.
            self.known.pop(known.service_id, None)
            if known.service_id not in refused:
                self._on_change(Change("removed", known))

    async def _preview(self, batch: Sequence[WantedInstance]) -> list[CopyRemark]:
        source = self._source
        return await self._target.preview(source.name, source.identity, batch)

    async def _write(
        self, put: Sequence[WantedInstance], ids: Sequence[str], crashed: str = ""
    ) -> list[CopyRemark]:
        # The term is a number that changes when a process takes over the sync, and the
        # registry refuses writes with an old term. Read it before the report below,
        # which may change it. If it does change, another process may have written a
        # newer list in the meantime. This batch is then outdated, so we want the
        # registry to refuse it.
        term = self._term
        if time.monotonic() >= self.report_due_s:
            await self.report()
        return await self._target.write(self._source.name, term, put, ids, crashed)


def _traits(copy: Copy) -> set[object]:
    """Return values by which to recognize a copy after its definition is edited.

    After an edit, the old and the new copy usually share at least one of these values.
    """
    origin = copy.origin
    return {
        copy.service_id,
        (origin, copy.service_name),
        (origin, copy.host, copy.port),
    }
