"""Removes historical records early with ``Trim``, to free memory (since schema 14).

For each kind of record, ``Trim`` drops the records that the store itself would drop
first on reaching its limit. ``Forget`` cannot be used instead, because it applies one
age limit to all kinds. To clear one client's churn, it would also have to remove the
drains, outages and name claims of all other clients.
"""

from collections.abc import Callable, Sized

from registry.state.catalog.commands import Past, Trim
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.state import State
from registry.state.catalog.stores import Stores

# The most records that one Trim command removes. That takes a few milliseconds.
TRIMMED_AT_ONCE = 500


def count_of(stores: Stores, kind: Past) -> int:
    """Return the number of records of a kind, in constant time."""
    return len(_records(stores, kind)[0])


def trim(state: State, _position: int, command: Trim) -> Outcome:
    """Drop the oldest records of one kind, a bounded number at a time.

    The outcome does not include the number of dropped records. An outcome must be equal
    on all replicas, but the replicas may remember different ended registrations.
    """
    records, drop_oldest = _records(state, command.records)
    for _ in range(min(TRIMMED_AT_ONCE, len(records) - max(0, command.keep))):
        drop_oldest()
    return Outcome(Code.OK)


def _records(stores: Stores, kind: Past) -> tuple[Sized, Callable[[], None]]:
    gone, ended = stores.tombstones.gone, stores.tombstones.ended
    vacated, policies = stores.vacated_addresses, stores.policies.history
    kinds: dict[Past, tuple[Sized, Callable[[], None]]] = {
        Past.GONE: (gone, gone.drop_oldest),
        Past.ENDED: (ended, ended.drop_oldest),
        Past.HISTORY: (stores.history.own, stores.history.own.drop_oldest),
        Past.CLAIMS: (stores.claims.left, stores.claims.drop_oldest),
        Past.VACATED: (vacated.entries, vacated.drop_oldest),
        Past.OUTAGES: (stores.outages, stores.outages.drop_oldest),
        Past.SETBACKS: (stores.setbacks, stores.setbacks.drop_oldest),
        Past.CALLERS: (stores.callers, stores.callers.popitem),
        Past.POLICIES: (policies.past_bytes, policies.drop_oldest),
    }
    return kinds[kind]


HANDLERS = {Trim: trim}
