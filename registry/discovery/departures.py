"""Finds out from the history why an address has left a service's list.

A stand-in (an instance of another datacenter that is listed during a failover) has no
entries in the service's own history. A stand-in leaves the list because its copy has
ended or is not healthy, or because the failover has ended or has moved to another
datacenter.
"""

from collections.abc import Iterator, Sequence

from registry.model import Status, Transition
from registry.state.catalog.causes import cause_texts
from registry.state.catalog.commands import Key
from registry.state.catalog.failovers.failovers import AT_HOME, FAILED_OVER
from registry.state.catalog.views import Catalog
from registry.support.names.remote_names import remote_name


def departure(catalog: Catalog, key: Key) -> str:
    """Return why the address left the list, or '' if that is no longer known."""
    history = catalog.history.of(key[0])
    own = _last_at(history, key)
    lines = [own] if own is not None and not own.after else []
    lines += _of_stand_ins(catalog, key, history)
    return max(lines, key=lambda line: line.position).cause if lines else ""


def _of_stand_ins(
    catalog: Catalog, key: Key, history: Sequence[Transition]
) -> Iterator[Transition]:
    """Yield the history entries that may have removed a stand-in at this address."""
    name, host, port = key
    failover = catalog.failovers.get(name)
    present = "" if failover is None else failover.datacenter
    switches = [line for line in history if line.after in (FAILED_OVER, AT_HOME)]
    left = next((line for line in switches[::-1] if line.before == FAILED_OVER), None)
    named = [cause_texts.datacenter_in(line.cause) for line in switches]
    for there in filter(None, dict.fromkeys((present, *named))):
        source = remote_name(name, there)
        last = _last_at(catalog.history.of(source), key)
        if last is not None and last.after != Status.HEALTHY:
            is_before_end = left is not None and last.position <= left.position
            if there == present or is_before_end:
                yield last
                continue
        is_known = last is not None or catalog.shown((source, host, port)) is not None
        if there != present and left is not None and is_known:
            yield left


def _last_at(history: Sequence[Transition], key: Key) -> Transition | None:
    found = (line for line in reversed(history) if (line.host, line.port) == key[1:])
    return next(found, None)
