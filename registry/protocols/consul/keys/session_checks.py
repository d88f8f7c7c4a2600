"""Finds the checks that a new session names. The session ends when they fail.

A session's dependency on a check is called a tie. A session is only tied to a check on
its own node or machine. If it were tied to another machine's check with the same id,
the session could outlive its client.
"""

from collections.abc import Iterator, Sequence

from registry.errors import SessionRefused
from registry.health.leases.sessions.expiry import is_intact
from registry.model import Registration
from registry.protocols.consul import nodes
from registry.protocols.consul.writing import ids
from registry.protocols.consul.writing.checks import ID_PREFIX
from registry.protocols.consul.writing.ids import Client, IdLookup, has_check
from registry.protocols.scope import Scope
from registry.state.catalog.views import Catalog
from registry.state.keys.records import Tie
from registry.support.names.addresses import canonical_host
from registry.support.names.prefix_patterns import matches
from registry.support.wording.visible import visible


def tie_to(
    check_id: str, catalog: Catalog, clients: Sequence[Client], known: Sequence[str]
) -> Tie:
    """Find a check that a new session names, and return a ``Tie`` to that check.

    The ``Tie`` makes the session end when the check fails. The check is searched on the
    machine of each client in ``clients``, in that order. ``known`` lists the services
    whose checks the session may use.

    Raises SessionRefused if the check is not found, or is already failing.
    """
    scope = Scope(catalog, lambda name: matches(known, name))
    ties = (tie for client in clients for tie in _ties(check_id, scope, client, known))
    if (tie := next(ties, None)) is None:
        raise SessionRefused(
            f"Missing check '{visible(check_id)}' registration: only the checks of this"
            " machine count, and of services that the token may register or discover"
        )
    if not is_intact(catalog, tie):
        raise SessionRefused(f"Check '{visible(check_id)}' is in critical state")
    return tie


def _ties(
    check_id: str, scope: Scope, client: Client, known: Sequence[str]
) -> Iterator[Tie]:
    if owner := _own(ids.find_check(scope, check_id, client), client):
        yield Tie(owner.service_id, check_id)
    for record in scope.catalog.machines.find(client.machine):
        owner = record.registration
        if has_check(owner, check_id) and nodes.overlaps(owner, known):
            yield Tie(owner.service_id, check_id)
    # An instance without named checks shows its status as the check `service:ID`.
    if check_id.startswith(ID_PREFIX):
        found = ids.find_service(scope, check_id.removeprefix(ID_PREFIX), client)
        if (owner := _own(found, client)) and not owner.checks:
            yield Tie(owner.service_id)


def _own(found: IdLookup, client: Client) -> Registration | None:
    """Return the found registration if it is the client's, or on the client's host."""
    owner = found.registration
    if owner is None or client.owns(owner):
        return owner
    return owner if canonical_host(owner.host) == client.machine else None
