"""`GET /snapshot`: the whole catalog as a file, for backups.

The file holds the catalog as it was when the response began. It is encoded piece by
piece while the client reads, so neither a large catalog nor a slow client delays other
requests.

A replica knows what it has sent, but not whether the client stored the file: the
client's disk may be full. `registry snapshot save` therefore verifies the file, and
then confirms it with `POST /snapshot/saved`. Other programs, such as curl, do not
confirm. Once such a program has read the whole file, the download counts as an
unconfirmed backup. Unconfirmed backups have a metric of their own. The times of both
kinds of backup are also stored in the catalog, so that `registry doctor` still sees
them after a replica is lost.

A snapshot includes the key-value store only for a client with the permission `backup`
or `admin`, or if the registry uses no tokens. It includes the cluster's tokens only for
a client with one of these permissions, or for a client on `admin.sock`. A snapshot that
lacks keys or tokens is marked as incomplete, and does not count as a backup.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import cast

import structlog
from aiohttp import web

from registry.diagnosis.backup_age import SAME_BACKUP_MS
from registry.errors import Overloaded, RegistryError
from registry.http.access.gate import LOCAL
from registry.http.access.grants import Permission
from registry.http.access.judged import judge_again
from registry.http.access.rules import Rule, every
from registry.http.answers import (
    INDEX_HEADER,
    NODE_HEADER,
    age_headers,
    struct_response,
)
from registry.http.connections.connection import ApiProtocol
from registry.http.connections.request_queue import Priority
from registry.http.guard import caller_of, judged_grant
from registry.ports import Clock
from registry.protocols.frontend import Context
from registry.protocols.native import problems
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options
from registry.protocols.native.rules import BACKUP
from registry.state.catalog.commands import NoteBackup
from registry.state.catalog.rules import rules_of
from registry.state.catalog.snapshots.snapshot import without_tokens
from registry.state.keys.snapshot import without_keys
from registry.wire.cluster import SnapshotSaved

# The most concurrent downloads. Each download keeps a version of the catalog in memory
# until the client has read the snapshot.
MAX_AT_ONCE = 2
# The timeout for encoding one piece of a snapshot and sending it to the client.
PIECE_WITHIN_S = 30.0
WHOLE_WITHIN_S = 1_800.0
# The timeout for storing a backup's time in the catalog. It is short, because the
# backup is valid even if that fails.
RECORD_WITHIN_S = 1.0
COMMAND_AGENT = "registry-cli"
# If the wall clock and the monotonic clock diverge by more than this, we assume that
# the wall clock was adjusted.
CLOCK_SET_S = 10.0

_TOPIC, _CONFIRMED, _UNCONFIRMED = "backup", b"confirmed", b"unconfirmed"
_FILTERS = {"keys": without_keys, "tokens": without_tokens}

_log = structlog.stdlib.get_logger()


@dataclass(frozen=True, slots=True)
class _Moment:
    """A point in time, recorded on both the wall clock and the monotonic clock."""

    wall_s: float
    # The time on the monotonic clock.
    at_s: float

    @classmethod
    def now(cls, clock: Clock) -> _Moment:
        return cls(clock.wall_ms() / 1000, clock.now_s())

    def seen(self, clock: Clock) -> float:
        """Return this moment as a Unix time in seconds.

        Normally that is the recorded ``wall_s``. The time can also be computed in a
        second way: take the current wall time, and subtract the time that has passed on
        the monotonic clock. If the two results differ by more than ``CLOCK_SET_S``, the
        wall clock has been adjusted since this moment. Then return the earlier result.
        """
        by_age_s = clock.wall_ms() / 1000 - (clock.now_s() - self.at_s)
        is_set = abs(by_age_s - self.wall_s) > CLOCK_SET_S
        return min(by_age_s, self.wall_s) if is_set else self.wall_s


class SnapshotApi(Endpoints):
    """The handlers for snapshots."""

    subject = "Running"

    def counters(self) -> dict[str, float]:
        """Return the backup metrics."""
        confirmed_s, unconfirmed_s = (
            0.0 if moment is None else moment.seen(self._context.clock)
            for moment in (self._saved, self._unconfirmed)
        )
        return {
            # Older alert rules use only this metric, and expect it to cover both
            # confirmed and unconfirmed backups.
            "registry_snapshot_saved_timestamp_seconds": max(
                confirmed_s, unconfirmed_s
            ),
            "registry_snapshot_unconfirmed_timestamp_seconds": unconfirmed_s,
        }

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        self._running = 0
        self._saved: _Moment | None = None
        self._unconfirmed: _Moment | None = None
        context.metrics.register_source(self.counters)
        context.members.answer(_TOPIC, self._count)

    @Endpoint(
        "GET /snapshot",
        "The whole catalog as a file. `registry snapshot save` also verifies it",
        rule=Rule(Permission.BACKUP, every, is_secret=True),
        priority=Priority.COSTLY,
        allows_head=False,
        takes=(*options.CONSISTENCY, options.CONFIRM),
        answer="application/octet-stream",
        refused=problems.READ,
    )
    async def snapshot(self, request: web.Request) -> web.StreamResponse:
        """Stream a snapshot.

        With ``confirm``, the client promises to report when it has saved the snapshot.
        """
        will_confirm = options.CONFIRM.read(request.query)
        wanted = options.consistency(request.rel_url)
        provenance = await self._context.reach(wanted)
        judge_again(request)
        if self._running >= MAX_AT_ONCE:
            raise Overloaded(f"{MAX_AT_ONCE} snapshots are being taken here already")
        headers = {
            "Content-Type": "application/octet-stream",
            "Cache-Control": "no-store",
            INDEX_HEADER: str(self._context.discovery.index),
            NODE_HEADER: self._context.node_id,
            **age_headers(provenance),
        }
        self._running += 1
        try:
            # There has been no await since the index was read, so the snapshot matches
            # that index.
            withheld = self._withheld(request)
            edit = partial(_without, withheld)
            pieces = self._context.consensus.save(self._context.clock.wall_ms(), edit)
            left_out, grant = self._left_out(withheld), judged_grant(request)
            who = grant.name if grant else "unknown"
            if "keys" in left_out:
                _log.warning("Snapshot without keys", who=who, **left_out)
            elif left_out:
                _log.warning("Snapshot without tokens", who=who, **left_out)
            response = web.StreamResponse(headers=headers)
            response.enable_chunked_encoding()
            # Close the connection after this response, instead of keeping it alive for
            # another request. This replica may begin to shut down during the download,
            # when the headers have already been sent.
            response.force_close()
            try:
                await response.prepare(request)
                async with asyncio.timeout(WHOLE_WITHIN_S):
                    await _send(request, response, pieces)
                # If the client has closed its side of the connection, it may not have
                # read the snapshot.
                is_read = not cast(ApiProtocol, request.protocol).has_input_ended
                is_backup = not left_out and not self._is_refused_by(request)
                if is_read and not will_confirm and is_backup:
                    await self._record(_UNCONFIRMED)
            except Exception as error:
                # The response has begun, so it is too late to send a problem document.
                reason = str(error) or type(error).__name__
                _log.warning("Snapshot broken off", reason=reason)
                if request.transport is not None:
                    # Abort, so that half a file does not look complete.
                    request.transport.abort()
        finally:
            self._running -= 1
        return response

    @Endpoint(
        "POST /snapshot/saved",
        "Confirm that a snapshot is stored and verified, for the metrics",
        rule=BACKUP,
        answer=SnapshotSaved,
    )
    async def saved(self, request: web.Request) -> web.Response:
        """Record that a client has stored and verified a snapshot.

        This replica need not be the one that sent the snapshot. Behind a load balancer,
        the download and this confirmation can reach different replicas.
        """
        if not self._left_out(self._withheld(request)):
            await self._record(_CONFIRMED)
        return struct_response(SnapshotSaved("saved"))

    async def _count(self, kind: bytes) -> bytes:
        moment = _Moment.now(self._context.clock)
        if kind == _CONFIRMED:
            self._saved = moment
        else:
            self._unconfirmed = moment
        return b""

    async def _record(self, kind: bytes) -> None:
        """Record a backup's time in the metrics and, if possible, in the catalog."""
        await self._count(kind)
        # A read replica tells the members about the backup, because alerts watch only
        # the members' metrics.
        if self._context.consensus.view().is_reader:
            deadline_s = self._context.clock.now_s() + RECORD_WITHIN_S
            await self._context.members.ask(_TOPIC, kind, deadline_s=deadline_s)
        catalog, now_ms = self._context.catalog, self._context.clock.wall_ms()
        is_new = all(
            abs(now_ms - at) > SAME_BACKUP_MS for at in catalog.backups.saved_ms
        )
        if is_new and catalog.rules.backup_times:
            with suppress(RegistryError):
                await self._context.propose(NoteBackup(at_ms=now_ms), RECORD_WITHIN_S)

    def _withheld(self, request: web.Request) -> tuple[str, ...]:
        """Return the parts of a snapshot that this client must not get."""
        grant = judged_grant(request)
        if grant is not None and grant.backs_up_by_discover:
            return "keys", "tokens"
        has_token = grant is not None and grant is not LOCAL
        return () if has_token or caller_of(request).is_by_socket else ("tokens",)

    def _left_out(self, parts: tuple[str, ...]) -> dict[str, int]:
        """Return how many keys and tokens are withheld. Omit counts of 0."""
        counts = {
            "keys": len(self._context.keys.store.pairs),
            "tokens": len(self._context.catalog.tokens.holders),
        }
        return {part: counts[part] for part in parts if counts[part]}

    def _is_refused_by(self, request: web.Request) -> bool:
        """True if the client is a `registry` command too old for this snapshot."""
        rules = rules_of(self._context.consensus.view().written_schema)
        is_newer = rules.snapshots_outgrow_first_release
        return is_newer and request.headers.get("User-Agent") == COMMAND_AGENT


def _without(parts: tuple[str, ...], chunks: Iterable[bytes]) -> Iterable[bytes]:
    for part in parts:
        chunks = _FILTERS[part](chunks)
    return chunks


async def _send(
    request: web.Request, response: web.StreamResponse, pieces: AsyncIterator[bytes]
) -> None:
    """Send all pieces. Raises TimeoutError, an I/O error, or a permission error."""
    while True:
        async with asyncio.timeout(PIECE_WITHIN_S):
            piece = await anext(pieces, b"")
            if not piece:
                break
            judge_again(request)
            await response.write(piece)
    await response.write_eof()
