"""Formats server-sent events (WHATWG HTML, section 9.2), grouped into blocks.

All events for one index form a block, and only the block's last event has an ``id:``
line. A client that is disconnected in the middle of a block therefore gets the whole
block again when it resumes. Events are stored without the blank line that ends them,
because the ``id:`` line may still have to be appended.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence

import msgspec
import orjson

from registry.errors import InvalidField
from registry.model import Drain, Instance
from registry.protocols.native.messages.render import (
    cause_fields,
    detailed_fields,
    instance_fields,
)
from registry.state.catalog.commands import Key
from registry.state.catalog.policies.policy import DEFAULT, Policy, for_picks

MAX_DIGITS = 19
# An event id begins with this many characters of the cluster's id.
ID_PREFIX = 8
# Long blocks are written in pieces of this size, because TLS makes a separate copy of
# each write for each stream.
PIECE_BYTES = 32 * 1024


class Block:
    """Bytes that many streams share. They are stored raw and as an HTTP/1.1 chunk."""

    __slots__ = ("chunk", "events", "text")

    def __init__(self, text: bytes) -> None:
        self.text = text
        self.chunk = b"%x\r\n%b\r\n" % (len(text), text)
        self.events = text.count(b"\ndata: ")


def block(events: list[bytes], at: str) -> Block:
    """Return one or more events as a block with its id."""
    return Block(b"%b%b\n" % (joined(events), id_line(at)))


def block_pieces(events: list[bytes], at: str) -> list[Block]:
    """Return the same text as ``block``, split into several writes if it is long."""
    *first, last = in_pieces(events)
    return [*(Block(piece + b"\n") for piece in first), block([last], at)]


def keep_alive(at: str) -> Block:
    """Return a comment that keeps the connection open, with a new id.

    Clients ignore an event without data, but remember its id.
    """
    return Block(b": keep-alive\n%b\n" % id_line(at))


def retry(after_ms: float) -> Block:
    """Return the ``retry:`` field: the client's delay before it reconnects."""
    return Block(b"retry: %d\n\n" % after_ms)


def joined(events: Iterable[bytes]) -> bytes:
    """Join events into one text. The last event has no blank line at its end."""
    return b"\n".join(events)


def in_pieces(events: Iterable[bytes]) -> Iterator[bytes]:
    """Join events into pieces of up to PIECE_BYTES."""
    waiting: list[bytes] = []
    size = 0
    for event in events:
        if waiting and size + len(event) > PIECE_BYTES:
            yield joined(waiting)
            waiting, size = [], 0
        waiting.append(event)
        size += len(event)
    if waiting:
        yield joined(waiting)


def event_id(cluster_id: str, index: int) -> str:
    """Return the event id which says that a client has all changes up to an index."""
    return f"{cluster_id[:ID_PREFIX]}-{index}"


def parse_id(text: str) -> tuple[str, int]:
    """Parse an event id into the prefix of the cluster's id, and the log index.

    Raises InvalidField.
    """
    cluster, _, number = text.rpartition("-")
    is_number = number.isascii() and number.isdigit() and len(number) <= MAX_DIGITS
    if not cluster or not is_number:
        rule = "Last-Event-ID must be the id of an earlier event, such as 5f3a9c1e-812"
        raise InvalidField(rule, field="last_event_id")
    return cluster, int(number)


def id_line(at: str) -> bytes:
    """Return the last line of a block."""
    return b"id: %b\n" % at.encode()


def instance_event(
    instance: Instance,
    *,
    index: int,
    is_listed: bool,
    drain: Drain | None,
    others: Sequence[Instance] = (),
) -> bytes:
    """Return the event for an instance's current state.

    ``index`` is the index of the instance's service.
    """
    fields = _without_heartbeat(detailed_fields(instance, drain))
    if others:
        fields["others"] = [
            _without_heartbeat(instance_fields(other)) for other in others
        ]
    registration, name = instance.registration, instance.registration.name
    if registration.annotations and (protocol := registration.protocol):
        fields["protocol"] = protocol
    head = {"service_name": name, "index": index, "listed": is_listed}
    return _event("instance", head | fields)


def _without_heartbeat(fields: dict[str, object]) -> dict[str, object]:
    # Heartbeats cause no event, so `last_heartbeat` would be outdated.
    del fields["last_heartbeat"]
    return fields


def policy_event(
    name: str,
    policy: Policy | None,
    starting: Mapping[str, int],
    vacated: Sequence[tuple[str, int]] = (),
) -> bytes:
    """Return the event for a policy.

    ``starting`` maps the address of each instance in slow start to its age in
    milliseconds.
    """
    document = msgspec.to_builtins(policy and for_picks(policy))
    fields = {"service_name": name, "policy": document, "starting": starting}
    # The following fields are sent next to the field `policy`, not inside it. That way,
    # `policy` can stay null even if they have values. This matters because older client
    # libraries retry differently as soon as `policy` is not null.
    own = policy or DEFAULT
    breaker = msgspec.to_builtins(own.breaker)
    beside = {
        "breaker": {k: v for k, v in breaker.items() if k.endswith("_statuses")},
        "breaker_settings": breaker,
        "timeout_ms": own.timeout_ms,
        "explicit": own.explicit,
        "vacated": vacated,
    }
    return _event("policy", fields | {k: v for k, v in beside.items() if v})


def data_of(events: bytes) -> bytes:
    """Extract the JSON object from each event, and join the objects with commas.

    ``events`` is the text of one event, or of several as ``joined`` returns them.
    """
    lines = events.split(b"\n")[1::3]
    return b",".join([line.removeprefix(b"data: ") for line in lines])


def gone_event(key: Key, *, index: int, cause: str) -> bytes:
    """Return the event for an instance that no longer exists."""
    name, host, port = key
    fields = {
        "service_name": name,
        "index": index,
        "host": host,
        "port": port,
        **cause_fields(cause),
    }
    return _event("gone", fields)


def reset_event(reason: str) -> bytes:
    """Return the event that tells a client to replace its list with what follows."""
    return _event("reset", {"reason": reason})


def age_event(age_ms: int) -> Block:
    """Return the event which says how outdated the client's list may be.

    It is sent while the leader is silent (invariant I10 in
    docs/internals/architecture.md).
    """
    return Block(_event("age", {"age_ms": age_ms}) + b"\n")


def link_event(datacenter: str, age_ms: int) -> Block:
    """Return the event with the age of a link's copies. 0 means current again.

    The field is not named ``age_ms``, because the Kubernetes sync of release 0.3.0
    reads a field of that name, in any kind of event, as the replica's age.
    """
    fields = {"datacenter": datacenter, "link_age_ms": age_ms}
    return Block(_event("link", fields) + b"\n")


def members_event(text: str) -> Block:
    """Return the event with the members' addresses; see ``names.member_list``."""
    return Block(_event("members", {"members": text}) + b"\n")


def report_event(name: str) -> Block:
    """Return the event that asks a service's callers to report their calls now.

    Callers otherwise delay the reports of their successful calls.
    """
    return Block(_event("report", {"service_name": name}) + b"\n")


def end_event(reason: str) -> Block:
    """Return the last event of a stream that the registry ends."""
    return Block(_event("end", {"reason": reason}) + b"\n")


def _event(kind: str, fields: dict[str, object]) -> bytes:
    return b"event: %b\ndata: %b\n" % (kind.encode(), orjson.dumps(fields))
