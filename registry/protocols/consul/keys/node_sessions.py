"""Decides which sessions end when their machine leaves or is removed.

If we ended the session of a lock holder that is still alive, two programs could hold
the lock. A session therefore ends with its node only if the node name is certain to
identify a single machine. Two kinds of node name do not identify one:

- The address of a client that has no agent of its own, because NAT may hide many
  machines behind one address.
- The name of a replica.

We decide this when the session is created, because the settings and the replicas may
have changed by the time the session's node is removed.
"""

from registry.http.access.grants import Permission
from registry.http.answers import Headers
from registry.http.request import Request
from registry.http.warnings import header_of
from registry.protocols.consul import agents
from registry.protocols.consul.keys import permissions
from registry.protocols.consul.writing.node_writes import for_each
from registry.protocols.consul.writing.writer import FINALIZE, Writer
from registry.protocols.frontend import Context
from registry.state.catalog.indexes import host_value
from registry.state.keys.records import NodeSession, Session, Terms
from registry.state.keys.sessions import may_destroy

_UNBOUND = (
    "they were not bound to the machine when they began. A new session is bound if it"
    " named its Node, or had an agent of its own"
)
_FOREIGN = "the token may not destroy them"


def ends_with_node(terms: Terms, context: Context, *, is_own_node: bool) -> bool:
    """True if a new session should end when its node is removed.

    ``is_own_node`` is true if the session's creator named the node or has its own
    agent. A session with a TTL does not end with its node: it expires by itself, and
    its holder relies on that time.
    """
    return is_own_node and not (terms.lasts_s or agents.is_replica(terms.node, context))


async def end_sessions(request: Request, writer: Writer, doubt: str = "") -> Headers:
    """End the sessions of a machine that leaves or is deregistered.

    The machine is that of ``writer.client``. This replica must already have caught up
    with the leader. If programs that hold locks may still be running on the machine,
    pass the reason as ``doubt``. No session is ended then.

    If some sessions remain, return a response header that explains why. Unlike other
    warnings, this one must not be recorded for ``GET /why``, because clients without
    permissions for keys can read that path.
    """
    context, node = writer.context, writer.client.machine
    if not permissions.patterns(request, Permission.READ_KEYS):
        return ()
    if agents.is_replica(node, context):
        doubt = "it has the name of a replica"
    unbound = _UNBOUND
    if not context.catalog.rules.sessions_end_with_machine:
        unbound += f", but only after {FINALIZE}"
    client = permissions.client_name(request)
    writable = permissions.patterns(request, Permission.WRITE_KEYS)
    store, wanted = context.keys.store, host_value(node)
    due: list[Session] = []
    lane = context.pacer.lane("sessions of a node")
    reasons: set[str] = set()
    async for session in lane.paced(list(store.sessions.values())):
        if session.terms.lasts_s or host_value(session.terms.node) != wanted:
            continue
        if doubt or not isinstance(session, NodeSession):
            reasons.add(doubt or unbound)
        elif writable and may_destroy(store, session, client, writable):
            due.append(session)
        else:
            reasons.add(_FOREIGN)

    async def end(session: Session) -> None:
        await context.key_writes.destroy(
            session.id, client, writable, writer.deadline_s
        )

    await for_each(due, end, "ended", "sessions")
    texts = [f"sessions stay until session/destroy: {why}" for why in sorted(reasons)]
    return tuple(header_of(texts).items())
