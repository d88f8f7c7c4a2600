"""Computes the new record of a node after a write. No I/O.

A node has a separate record for each set of permissions that has written to it, so a
client never changes what a client with other permissions has written.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from registry.discovery.machines.records import record_request
from registry.model import NamedCheck, Registration, RegistrationRequest, Status
from registry.protocols.consul import annotations
from registry.protocols.consul.writing import changes
from registry.protocols.consul.writing.services import Node


def described(
    node: Node, services: Collection[str], known: Registration | None
) -> RegistrationRequest:
    """Return a request that stores a node as a machine record, without checks.

    ``known`` is the node's existing record, if there is one (see
    ``lookups.known_record``). The request starts from that record's values, and updates
    them from ``node``.
    """
    pairs = {} if known is None else dict(known.annotations)
    addresses = [] if known is None else [known.host, *known.machine[1:]]
    name, metadata = node.name, node.metadata
    if known is not None and node.keeps_known:
        name, metadata = known.machine[0], known.metadata
    else:
        if node.address and addresses[:1] != [node.address]:
            addresses = [node.address]
        if node.address:
            pairs[annotations.SPELLING] = annotations.spelling_of(node.address)
        pairs[annotations.NODE_TAGGED_ADDRESSES] = node.tagged_addresses
        if node.id:
            pairs[annotations.NODE_ID] = node.id
    pairs[annotations.NODE] = name
    return replace(
        record_request(name, services, addresses),
        metadata=metadata,
        annotations=tuple(sorted(pair for pair in pairs.items() if pair[1])),
    )


def with_checks(
    request: RegistrationRequest,
    before: Registration | None,
    checks: Sequence[NamedCheck],
) -> RegistrationRequest:
    """Add ``checks`` to a request for a node's record. Raises InvalidField.

    ``before`` is the stored record that the request replaces, or None. The write
    succeeds only if that record has not changed in the meantime.
    """
    is_probed = any(not check.is_reported for check in checks)
    return changes.bounded(
        replace(
            request,
            checks=tuple(checks),
            initial_status=Status.STARTING if is_probed else Status.HEALTHY,
            expected=0 if before is None else before.generation,
        )
    )
