"""`GET /audit`: merges the recent audit records of all members.

The response also says, for each member, since when its records are complete.
"""

from collections.abc import Iterator
from operator import attrgetter

import msgspec
from aiohttp import web
from msgspec.msgpack import decode, encode

from registry.errors import InvalidField
from registry.http.access.audit import Kept
from registry.http.answers import struct_response
from registry.http.connections.request_queue import Priority
from registry.protocols.frontend import Context
from registry.protocols.native.endpoints import Endpoint, Endpoints
from registry.protocols.native.messages import options
from registry.protocols.native.messages.parameters import values
from registry.protocols.native.rules import READ_ADMIN
from registry.telemetry.log_format import safe_text, timestamp
from registry.wire.audit import (
    KINDS,
    SHOWN_RECORDS,
    AuditCoverage,
    AuditKind,
    AuditList,
    AuditRecord,
)
from registry.wire.versions import is_before_0_5

TOPIC = "audit"
ASK_WITHIN_S = 2.0
# The most bytes of audit records that one member sends to the replica that merges them.
# A message between members may have at most 256 KiB (see ``AllMembers``). The remaining
# bytes are for the member's `AuditCoverage`, which says how complete its records are.
MAX_PART_BYTES = 250 * 1024


class _Wanted(msgspec.Struct):
    who: str | None = None
    kind: AuditKind | None = None
    # The age of the oldest wanted record, in seconds. Using an age instead of a time
    # means that the members' clocks need not agree.
    since: float | None = None
    limit: int = SHOWN_RECORDS


class _Part(msgspec.Struct):
    coverage: AuditCoverage
    records: list[AuditRecord]


class AuditApi(Endpoints):
    """Serves the audit log to administrators, and to other members that merge it."""

    subject = "Explaining"

    def __init__(self, context: Context) -> None:
        super().__init__(context)
        context.members.answer(TOPIC, self._own_part)

    @Endpoint(
        "GET /audit",
        "Recent changes and refusals at all replicas",
        rule=READ_ADMIN,
        priority=Priority.COSTLY,
        takes=options.AUDIT,
        answer=AuditList,
        refused=(InvalidField,),
        after="GET /history",
    )
    async def merged(self, request: web.Request) -> web.Response:
        """Merge all members' records. This needs no leader. Raises InvalidField."""
        context, wanted = self._context, _Wanted(**values(options.AUDIT, request.query))
        answers = await context.members.ask(
            TOPIC, encode(wanted), deadline_s=context.clock.now_s() + ASK_WITHIN_S
        )
        parts = [decode(answer, type=_Part) for answer in answers.values() if answer]
        records = [record for part in parts for record in part.records]
        records.sort(key=attrgetter("at"), reverse=True)
        newest_cut = {one.node_id: one.at for one in reversed(records[wanted.limit :])}
        replicas = [part.coverage for part in parts]
        for coverage in replicas:
            if coverage.node_id in newest_cut:
                _cut(coverage, newest_cut[coverage.node_id])
        missing = [node_id for node_id, answer in answers.items() if not answer]
        old = {m.node_id for m in context.view().members if is_before_0_5(m.schema)}
        notes = list(_notes(replicas, missing, old))
        return struct_response(
            AuditList(records[: wanted.limit], replicas, missing, notes)
        )

    async def _own_part(self, question: bytes) -> bytes:
        context, wanted = self._context, decode(question, type=_Wanted)
        audit, now_ms = context.audit, context.clock.wall_ms()
        since_ms = now_ms - round(wanted.since * 1000) if wanted.since else 0
        kinds = (wanted.kind,) if wanted.kind else KINDS
        coverage = AuditCoverage(
            context.node_id,
            {k: timestamp(max(since_ms, audit.complete_after_ms[k])) for k in kinds},
            timestamp(audit.started_ms),
            audit.left_out_since(since_ms) if "refusal" in kinds else 0,
            has_tokens=not context.gate.is_open,
        )
        part, size = _Part(coverage, []), 0
        found = audit.find(kinds, wanted.who, since_ms)
        async for kept in context.pacer.lane(TOPIC).paced(found):
            record = _redacted(kept, context.node_id)
            size += len(encode(record))
            if len(part.records) == wanted.limit or size > MAX_PART_BYTES:
                _cut(coverage, record.at)
                break
            part.records.append(record)
        return encode(part)


def _redacted(kept: Kept, node_id: str) -> AuditRecord:
    fields = {name: safe_text(text) for name, text in kept.fields.items()}
    who, remote, sent, result = map(fields.pop, ("who", "remote", "request", "result"))
    at = timestamp(kept.at_ms)
    return AuditRecord(at, node_id, kept.kind, who, remote, sent, result, fields)


def _cut(coverage: AuditCoverage, at: str) -> None:
    """Mark a member's records as truncated: those at or before ``at`` are missing."""
    coverage.is_cut = True
    for kind, after in coverage.complete_after.items():
        coverage.complete_after[kind] = max(after, at)


def _notes(
    replicas: list[AuditCoverage], missing: list[str], old: set[str]
) -> Iterator[str]:
    for node_id in missing:
        why = "is older than 0.5.0" if node_id in old else "did not answer"
        yield f"Replica {node_id} {why}, so its records are missing."
    for one in replicas:
        first = min(one.complete_after.values())
        text = f"Replica {one.node_id} is covered since {first}"
        if first == one.started_at:
            text += ", when it started"
        for kind, after in one.complete_after.items():
            if after > first:
                text += f"; the kind {kind} only since {after}"
        if one.refusals_left_out:
            text += f". Refusals left out, of any client: {one.refusals_left_out}"
        if not one.has_tokens:
            text += ". It has no tokens, so it records no registrations, keys or locks"
        yield f"{text}."
    if any(one.is_cut for one in replicas):
        yield "The list is cut. Choose a token or a kind, or raise the limit."
    yield (
        "Successful reads, heartbeats and reports are not recorded. Older records, and"
        " those of removed replicas, are only in the logs."
    )
