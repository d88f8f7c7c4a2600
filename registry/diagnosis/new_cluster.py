"""Collects evidence that a new, empty cluster has replaced another cluster.

If all replicas lose their disks, they create a cluster that looks like a first
installation. Only the state that clients remember can reveal the loss:

- A watcher sends another cluster's id, or a log index that this cluster never had.
- A heartbeat names an id that this cluster never had. That is evidence if the id is a
  UUID (the registry and the library generate UUIDs), or if nothing has registered here
  yet. Any other unknown id may simply be a mistake by a client that has registered
  here.
- A client sends a token that some other cluster has issued. Such a client never
  recovers by itself, so this counts as evidence however old the cluster is, and also
  after a restore.

Eureka's renewals are no evidence, because a Eureka client may start with a renewal, and
register only after getting a 404. `client_troubles` stores the evidence, and evaluates
it across all replicas.
"""

import re

from registry.diagnosis.client_troubles import (
    CLUSTER_REPLACED,
    HEARTBEAT,
    TOKEN,
    WATCHER,
    ClientTroubles,
    trouble_of,
)
from registry.diagnosis.refusals import cut
from registry.replication.context import ReplicaContext
from registry.replication.readiness import is_new_cluster
from registry.support.names.addresses import canonical_host

_UUID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class NewCluster:
    """Records the clients that remember a previous cluster."""

    def __init__(self, context: ReplicaContext, troubles: ClientTroubles) -> None:
        self._context = context
        self._troubles = troubles

    def note_watcher(self, client: str | None) -> None:
        """Record a client that resumes a watch from a state this cluster never had."""
        if is_new_cluster(self._context.view()):
            self._note(client, WATCHER)

    def note_heartbeat(self, client: str | None, unknown_id: str) -> None:
        """Record a heartbeat or check result that was refused for an unknown id."""
        if is_new_cluster(self._context.view()) and self._is_evidence(unknown_id):
            self._note(client, HEARTBEAT, unknown_id)

    def note_token(self, client: str | None) -> None:
        """Record a client whose token was refused as belonging to another cluster."""
        self._note(client, TOKEN)

    def _is_evidence(self, unknown_id: str) -> bool:
        catalog = self._context.catalog
        if _UUID.fullmatch(unknown_id):
            gone = catalog.tombstones.get(unknown_id)
            return not (catalog.registration(unknown_id) or gone)
        return not (catalog.registrations or catalog.history.has_had_instances())

    def _note(self, client: str | None, kind: str, unknown_id: str = "") -> None:
        address = canonical_host(client or "")
        trouble = trouble_of(CLUSTER_REPLACED, address, kind, unknown_id)
        self._troubles.note(cut(trouble), self._context.clock.now_s())
