"""Keeps the list of another datacenter's instances.

1. The list arrives in parts ("pages"). They are collected, and applied only when a page
   is marked complete. So a partly received list removes nothing.
2. The source counts as lost only after failing for ``MAX_WAIT_S``, which is longer than
   an election there takes.
3. After a start, the link waits until it has received the first list, or has failed to
   get it. Only then does it report its status to our registry. Otherwise each restart
   of the link would look like a lost source, and the registry would move the failovers
   to another link.
4. If the source cluster was recreated or restored, its list lacks instances that still
   run. So the copies that were made before that (from the "former cluster") stay for a
   grace period of ``GRACE_S``. Each copy has a digest, which begins with a hash that
   identifies its source cluster. A link that is restarted can therefore still recognize
   the old copies, and starts their grace period again. The instances of these copies
   may be dead, so during the grace period the link reports the lowest failover
   priority.
5. The copy of an elected instance loses the tag ``leader`` once the source no longer
   shows the service's leader at the copy's address, even if the copy itself stays. A
   tag that was set by hand is removed only if the service has an elected leader.
6. If the token loses the permission for a service, that service's copies are removed.
   The lost permission is reported as a problem until the permission returns or the
   process ends, since callers here may still need the service.
"""

import asyncio
import random
import time
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any

from registry.model import HELD_BACK_MARK
from registry.state.catalog import limits
from registry.support.backoff import jittered
from registry.support.names.leader_tag import without_leader_tag
from registry.support.names.prefix_patterns import matches
from registry.support.names.remote_names import (
    LINK_KIND,
    link_name,
    plain_name,
    remote_name,
)
from registry.support.wording.visible import visible
from registry.sync.datacenter.replicas import Replicas, Unreadable
from registry.sync.source import NOT_READ, Source
from registry.sync.source_listing import (
    SourceListing,
    WantedInstance,
    digest_of,
    stored,
)
from registry.wire.syncs import Copy, Export, ExportedInstance

# A page is one response of `GET /export`. The source counts as lost after MAX_WAIT_S
# without any page, or after INCOMPLETE_S without a page that is marked complete. If
# nothing changes, a replica waits up to 5 s before it sends a page.
MAX_WAIT_S, INCOMPLETE_S = 12.0, 60.0
# At startup, the link gives up sooner. If no page has arrived yet and all replicas of
# the source have failed, the source counts as lost after this time instead of
# MAX_WAIT_S.
FIRST_MAX_WAIT_S = 5.0
# Two pauses before the next request. GATHER_S follows a page that completes the list,
# so that further changes can accumulate. RETRY_S follows a request that has failed at
# all replicas.
GATHER_S, RETRY_S = 0.05, 0.5
GRACE_S = 600.0
MAX_LOGGED = 100
_MARK_CHARS = 6
# The digest of a copy ends with this if its tag ``leader`` was set by hand.
_OWN_TAG = "-own"
# Databases put these tags on the instance that takes writes.
_PRIMARY_TAGS = ("primary", "master")

Key = tuple[str, str, int]


class DatacenterSource(Source):
    """Follows ``GET /export`` of another cluster."""

    kind = LINK_KIND
    max_logged = MAX_LOGGED

    def __init__(
        self,
        datacenter: str,
        replicas: Replicas,
        *,
        failover: Sequence[str] = (),
        order: int = 0,
        grace_s: float = GRACE_S,
        now_s: Callable[[], float] = time.monotonic,
    ) -> None:
        super().__init__("")
        self._datacenter = datacenter
        self._replicas = replicas
        self._failover, self._order = failover, order
        self._grace_s = grace_s
        self._now_s = now_s
        self._cursor: str | None = None
        # The instances that have been received, but are not yet part of the current
        # list. They are grouped by service name, host and port. They move into the list
        # when a page is marked complete.
        self._pending: dict[Key, list[ExportedInstance]] = {}
        self._is_new_list = False
        self._rewinds = 0
        # The current list. ``_wanted`` maps each copy's id to its address and content,
        # and ``_ids`` maps each address to the ids there.
        self._wanted: dict[str, tuple[Key, WantedInstance]] = {}
        self._ids: dict[Key, list[str]] = {}
        # The ids that have changed since the last listing, or None if any may have.
        self._touched: set[str] | None = None
        self._mark = self._source_name = ""
        # ``_denied`` has the patterns of --service that the token may not discover.
        # ``_revoked`` has the services that were copied, but that the token may no
        # longer discover (rule 6).
        self._denied: list[str] = []
        self._revoked: set[str] = set()
        self._problems: list[str] = []
        self._warnings: list[str] = []
        # When the grace period ends for the copies that were made before the source
        # cluster was recreated or restored (rule 4). None until such copies are found.
        self._grace_ends_s: float | None = None
        # True if the last result of ``listing`` has kept copies that are in this grace
        # period.
        self._keeps = False
        # When the last response of `GET /export` arrived, and when the last one that
        # was marked complete arrived.
        self._page_at_s = self._complete_at_s = now_s()
        # How old our last complete list was at the moment when we declared the source
        # lost.
        self._age_s = 0.0

    async def follow(self) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._watch_the_time())
                while True:
                    await asyncio.sleep(jittered(await self.read(), random.random))
        finally:
            await self._replicas.close()

    async def _watch_the_time(self) -> None:
        while True:
            await asyncio.sleep(RETRY_S)
            self.check_time()

    def check_time(self) -> None:
        """Declare the source lost if its responses are overdue.

        They are overdue after MAX_WAIT_S without any page, or after INCOMPLETE_S
        without a page that is marked complete.
        """
        due_s = min(self._page_at_s + MAX_WAIT_S, self._complete_at_s + INCOMPLETE_S)
        if self._now_s() >= due_s and self.error in ("", NOT_READ):
            self._lose(self._replicas.why_unreadable())

    async def read(self, *, waits: bool = True) -> float:
        """Read one response of `GET /export`, and return how long to pause."""
        is_current = not (self.error or self._pending or self._is_new_list)
        try:
            page = await self._replicas.page(self._cursor, waits=waits and is_current)
        except Unreadable as error:
            timeout_s = FIRST_MAX_WAIT_S if self.error else MAX_WAIT_S
            if error.is_final or self._now_s() >= self._page_at_s + timeout_s:
                self._lose(str(error))
            return RETRY_S
        self._cursor, self._page_at_s = page.cursor, self._now_s()
        self._rewinds += page.rewound
        if page.first:
            self._pending, self._is_new_list = {}, True
        for one in page.addresses:
            self._pending[one.name, one.host, one.port] = one.instances
        if len(self._pending) > limits.MAX_REGISTRATIONS:
            self._pending, self._cursor = {}, None
            self._lose(f"it has over {limits.MAX_REGISTRATIONS} instances")
            return RETRY_S
        if not page.complete:
            return 0.0
        self._complete(page)
        return GATHER_S

    def _lose(self, why: str) -> None:
        if not self.error:
            self._age_s = self._now_s() - self._complete_at_s
        self.name = link_name(self._datacenter)
        if why != self.error:
            self.failed(why)

    def _complete(self, page: Export) -> None:
        has_changed = bool(self._pending or self._is_new_list or self.error)
        if self._is_new_list:
            self._begin_list(page)
        pending, self._pending, self._is_new_list = self._pending, {}, False
        touched = set()
        for key in pending:
            for service_id in self._ids.pop(key, ()):
                # Drop the instance that was at this address. If it has moved, an
                # earlier response may already have stored its new address. In that case
                # keep it.
                if self._wanted.get(service_id, (None,))[0] == key:
                    del self._wanted[service_id]
                    touched.add(service_id)
        for key, instances in pending.items():
            for wanted in map(self._copy_of, instances):
                self._ids.setdefault(key, []).append(wanted.service_id)
                self._wanted[wanted.service_id] = (key, wanted)
                touched.add(wanted.service_id)
                self._warn_of_primary(key[0], wanted.body.get("tags"))
        if self._touched is not None:
            self._touched |= touched
            if len(self._touched) > len(self._wanted) + limits.MAX_COPIES_AT_ONCE:
                # Stop collecting changed ids, or the set could grow without end. It is
                # emptied only when this process asks for a listing, which a standby
                # process never does. None means that any id may have changed.
                self._touched = None
        self._complete_at_s = self._now_s()
        self.name = link_name(self._datacenter)
        if has_changed:
            self.changed()

    def _begin_list(self, page: Export) -> None:
        self._note_revoked(name for name, _, _ in self._ids)
        self._wanted, self._ids, self._touched = {}, {}, None
        self.identity = visible(page.cluster_id)[: limits.MAX_LABEL_LENGTH]
        mark = digest_of(page.cluster_id, self._rewinds)[:_MARK_CHARS]
        if mark != self._mark:
            self._mark, self._grace_ends_s = mark, None
        self._denied = page.denied[: limits.MAX_LINK_PATTERNS]
        self._source_name = visible(page.datacenter)[: limits.MAX_LABEL_LENGTH]
        self._warnings = []
        if page.datacenter != self._datacenter:
            self._warnings.append(
                f"the source calls itself {stored(page.datacenter)}, and here it is"
                f" {self._datacenter}: check --from, or set SERVICE_REGISTRY_DATACENTER"
                " there"
            )

    def _note_revoked(self, copied: Iterable[str]) -> None:
        self._revoked = set(filter(self._replicas.denies, {*self._revoked, *copied}))

    def _token_problems(self) -> list[str]:
        advice = ". Give the right back, or restart the link's processes to accept that"
        revoked = sorted(one for one in self._revoked if not matches(self._denied, one))
        return [
            f"the token of --from-token-file may not discover {visible(name)} in"
            f" {self._datacenter}, so nothing of it is copied{ending}"
            for names, ending in ((self._denied, ""), (revoked, advice))
            for name in names
        ]

    def _warn_of_primary(self, name: str, tags: object) -> None:
        is_primary = isinstance(tags, list) and any(t in tags for t in _PRIMARY_TAGS)
        if is_primary and matches(self._failover, name):
            text = (
                f"a failover of {stored(name)} would send writes to the primary in"
                f" {self._datacenter}: to avoid that, name only other services in"
                " --failover-for"
            )
            if len(self._warnings) < MAX_LOGGED and text not in self._warnings:
                self._warnings.append(text)

    def _copy_of(self, one: ExportedInstance) -> WantedInstance:
        digest = self._mark + digest_of(one) + (HELD_BACK_MARK if one.held_back else "")
        return WantedInstance(
            remote_name(one.service_id, self._datacenter),
            stored(f"{one.service_id} in the datacenter {self._datacenter}"),
            one.registration,
            stored(one.trouble),
            digest + (_OWN_TAG if one.elected is False else ""),
            more={"status": one.status, "annotations": one.annotations},
        )

    def listing(self) -> SourceListing:
        # Find the services that the token may no longer discover. Look at the copies
        # that are already in our registry, too. An earlier process may have written
        # them with a token that had more permissions.
        self._note_revoked(plain_name(one.service_name) for one in self.reserved.copies)
        self._problems = self._token_problems()
        kept = self._kept()
        problems = [*self._problems]
        if kept:
            problems.append(
                f"{self._datacenter} is a new or restored cluster. The copies that it"
                f" lacks stay for {self._grace_s:g} s, so that their instances can"
                " register again. Meanwhile this link is the last in the order"
            )
        self._touched, self._keeps = None if kept else set(), bool(kept)
        return SourceListing(
            self._copies(self._wanted), problems, kept.__contains__, self._warnings
        )

    def partial_listing(self) -> SourceListing:
        if (touched := self._touched) is None:
            return self.listing()
        self._touched = set()
        return SourceListing(
            self._copies(touched), self._problems, warnings=self._warnings, only=touched
        )

    def _copies(self, ids: Iterable[str]) -> list[WantedInstance]:
        return [self._wanted[one][1] for one in ids if one in self._wanted]

    def _kept(self) -> Collection[str]:
        """Find the copies that stay although the source no longer lists them.

        These copies were made before the source cluster was recreated or restored. They
        stay until the grace period ends (rule 4 of the module's docstring). Returns the
        ``origin`` of each such copy.
        """
        kept = {
            one.origin
            for one in self.reserved.copies
            if one.service_id not in self._wanted
            and not one.digest.startswith(self._mark)
            and (plain_name(one.service_name), one.host, one.port) not in self._ids
        }
        if not kept:
            return ()
        if self._grace_ends_s is None:
            self._grace_ends_s = self._now_s() + self._grace_s
        return kept if self._now_s() < self._grace_ends_s else ()

    def deposed(
        self, listing: SourceListing, copies: Iterable[Copy]
    ) -> list[WantedInstance]:
        """Return the copies that must lose the tag ``leader``, without that tag.

        A copy loses the tag if ``listing`` no longer shows its service's leader at the
        copy's address. Rule 5 of the module's docstring has the details. ``listing``
        may be partial, with only the changed instances. That is enough, because a
        partial listing has all copies at each address that it covers.
        """
        tagged = [one.as_copy() for one in listing.wanted if one.has_leader_tag]
        addresses = {(one.service_name, one.host, one.port) for one in tagged}
        electing = {one.service_name for one in tagged if _is_elected(one)}
        return [
            _as_follower(one, one.leader)
            for one in copies
            if one.leader and (one.service_name, one.host, one.port) not in addresses
            if _is_elected(one) or one.service_name in electing
        ]

    def report_fields(self) -> dict[str, object]:
        """Return the extra fields that a link puts into its status report.

        While the source is lost, `source_age_seconds` says how old the list was at the
        moment of the loss. This value does not grow: the registry adds the time since
        then. The link cannot do that itself, because a standby process may take over,
        and cannot tell from its own clock how old the copies are.
        """
        return {
            "failover": self._failover,
            "order": limits.MAX_LINK_ORDER if self._keeps else self._order,
            "source_name": self._source_name,
            "source_age_seconds": self._age_s if self.error else 0.0,
        }


def _is_elected(tagged: Copy) -> bool:
    return not tagged.digest.endswith(_OWN_TAG)


def _as_follower(copy: Copy, written: dict[str, Any]) -> WantedInstance:
    more = dict(written)
    body = dict(more.pop("registration"))
    body["tags"] = without_leader_tag(tuple(map(str, body["tags"])))
    # Keep only the digest's prefix that identifies the source cluster. The result
    # differs from every real digest, so the copy counts as outdated.
    digest = copy.digest[:_MARK_CHARS]
    if HELD_BACK_MARK in copy.digest:
        digest += HELD_BACK_MARK
    origin, trouble = copy.origin, copy.trouble or ""
    return WantedInstance(copy.service_id, origin, body, trouble, digest, more=more)
