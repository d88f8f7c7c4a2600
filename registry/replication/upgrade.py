"""The state of a rolling upgrade."""

from cluster.upgrade import NONE_YET
from registry.ports import ClusterView
from registry.state.catalog.rules import BRINGS
from registry.wire.cluster import Upgrade

FINALIZE = "registry upgrade finalize"


def upgrade_of(view: ClusterView) -> Upgrade:
    """Return the state of the upgrade, as one replica sees it."""
    understood = {m.node_id: m.schema if m.connected else None for m in view.members}
    written = view.written_schema
    newest = max([written, *filter(None, understood.values())])
    # A new cluster agrees on a schema by itself, once it has reached all its members.
    is_agreed = written > NONE_YET or newest == written
    readers = {one.node_id: one.schema for one in view.readers if one.connected}
    waits_for = []
    if not is_agreed:
        waits_for = [name for name, schema in understood.items() if schema is None]
    elif newest > written:
        waits_for = [name for name, schema in understood.items() if schema != newest]
        waits_for += [name for name, own in readers.items() if own and own < newest]
    schemas = range(written + 1, newest + 1)
    return Upgrade(
        written=written,
        agreed=is_agreed,
        understood=understood,
        pending=is_agreed and newest > written,
        waits_for=waits_for,
        brings=[BRINGS.get(s, f"what schema {s} is for") for s in schemas],
        read_replicas=readers,
    )
