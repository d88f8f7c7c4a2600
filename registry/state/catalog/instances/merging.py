"""Merges instances that were registered under different spellings of one address.

Before schema 6, the catalog compared hosts as text. ``fd00::a`` and ``fd00:0::a`` were
two instances of a service, so that address got twice the calls. Since schema 6, hosts
are stored in canonical form, and ``Respell`` commands move the older instances.

No acknowledged write is lost when two instances merge:

- The merged instance has the registrations of both, with their ids and leases. If that
  exceeds the limit per instance, the expired registrations are displaced first, then
  the oldest.
- The merged instance is listed if either instance was listed, and gets the status and
  the breaker of the listed one.
- A drain, or a breaker that an operator forced open or closed, carries over from either
  spelling to the merged instance.
"""

from msgspec.structs import replace

from registry.model import CUT_OFF, FORCED, Breaker, BreakerState, ServiceId, Status
from registry.state.catalog.causes.cause_texts import SPELLINGS_MERGED, respelled
from registry.state.catalog.commands import Key
from registry.state.catalog.interning import shared_host
from registry.state.catalog.records import Slot, When
from registry.state.catalog.state import State
from registry.support.names.addresses import canonical_host


def canonical(key: Key) -> Key:
    """Return the key with the canonical text of its host."""
    name, host, port = key
    meant = canonical_host(host)
    return key if meant == host else (name, shared_host(meant), port)


def respell(state: State, key: Key, when: When) -> bool:
    """Move an instance and its drain to the key with the canonical form of the host.

    Returns False if there is nothing to move. Registrations with ``is_separate`` (each
    an instance of its own, even at a shared address) never need to move: their hosts
    have always been stored in canonical form.
    """
    target = canonical(key)
    slot = state.slots.get(key)
    if target == key or (slot is None and key not in state.drains.entries):
        return False
    _move_drain(state, key, target)
    if slot is not None:
        # Add the merged instance before removing the old one, so that the service does
        # not disappear.
        merged = _merged(state, slot, target, when)
        state.show(merged, when)
        state.take_away(slot, slot.ids[-1], when, respelled(target[1]))
        if len(state.instances.slots_at(target)) > 1:
            # Apply the drain and the breaker to the other instances at that address.
            state.refresh(target, when)
    else:
        state.changes.addresses.append(key)
        state.refresh(target, when)
    return True


def _move_drain(state: State, key: Key, target: Key) -> None:
    """Move a drain to ``target``. If both keys have a drain, the newer one wins."""
    drain, other = state.drains.entries.pop(key, None), state.drains.get(target)
    if drain is not None and (other is None or other.position < drain.position):
        state.drains.entries[target] = drain


def _merged(state: State, slot: Slot, target: Key, when: When) -> Slot:
    """Return the slot that results from merging ``slot`` into the key ``target``.

    Also rewrites the host in the slot's leases, and moves its breaker to ``target``.
    """
    for service_id in slot.ids:
        lease = state.leases[service_id]
        moved = replace(lease.registration, host=target[1])
        state.leases[service_id] = replace(lease, registration=moved)
    other = state.instances.slot(target)
    better = slot
    if other is not None:
        better = max(slot, other, key=lambda each: _rank(state, each))
    _move_breaker(state, slot.key, target, better.key, when)
    ids = slot.ids if other is None else _joined(state, slot, other, when)
    return Slot(target, ids, better.status, better.cause, better.since_ms)


def _rank(state: State, slot: Slot) -> tuple[bool, bool, int]:
    """Rank instances for a merge: healthy first, then not ejected, then newest."""
    breaker = state.breakers.get(slot.key)
    is_ejected = breaker is not None and breaker.state in CUT_OFF
    newest = state.leases[slot.ids[-1]].registration.generation
    return slot.status is Status.HEALTHY, not is_ejected, newest


def _joined(state: State, slot: Slot, other: Slot, when: When) -> tuple[ServiceId, ...]:
    """Return the registration ids of both slots, oldest first.

    If they exceed the limit per instance, the excess registrations are ended: first the
    expired ones, then the oldest.
    """

    def generation(service_id: ServiceId) -> int:
        return state.leases[service_id].registration.generation

    def worth(service_id: ServiceId) -> tuple[bool, int]:
        return not state.leases[service_id].expired, generation(service_id)

    ids = sorted((*slot.ids, *other.ids), key=worth)
    max_ids = state.limits.registrations_per_instance
    for service_id in ids[:-max_ids]:
        status = slot.status if service_id in slot.ids else other.status
        state.displace(service_id, status, when)
    return tuple(sorted(ids[-max_ids:], key=generation))


def _move_breaker(state: State, key: Key, target: Key, better: Key, when: When) -> None:
    """Choose the circuit breaker for two merged instances, and store it at ``target``.

    ``key`` and ``target`` are the addresses of the two instances. ``better`` is the
    address of the one that ranks higher (see ``_rank``), and normally its breaker is
    kept. But if an operator has forced either breaker open or closed, the forced
    breaker is kept.
    """
    found = [b for b in map(state.breakers.get, (key, target)) if b is not None]
    if not found:
        return
    forced = [breaker for breaker in found if breaker.state in FORCED]
    breaker = state.breakers.get(better)
    if forced:
        breaker = max(forced, key=lambda each: each.epoch)
    if breaker is None:
        # Store a closed breaker with a new version number (epoch). Late messages about
        # the breaker that was dropped in the merge are then refused.
        breaker = Breaker(
            BreakerState.CLOSED, SPELLINGS_MERGED, when.at_ms, when.position
        )
    state.breakers.put(target, breaker)
