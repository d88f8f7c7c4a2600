"""The locks agree with each other, and with the leaders that the catalog shows."""

from registry.model import LockEnd
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.locks.limits import elected_service
from registry.state.locks.machine import EVERY_LOCK
from registry.support.names.addresses import canonical_host
from tests.support.oracles import key_invariants


def check(machine: ReplicatedCatalog) -> None:
    """Raise AssertionError if they do not."""
    store, state = machine.locks.store, machine.state
    key_invariants.check(store)
    assert not store.pairs

    fences = [held.created_at for held in store.sessions.values()]
    assert fences == sorted(set(fences))
    assert max(fences, default=0) <= store.sessions_changed_at
    holders = {}
    for name, held in store.sessions.items():
        service = elected_service(name)
        assert (held.id, held.renewed_at >= held.created_at) == (name, True)
        assert [tie.listed_in for tie in held.terms.ties] == [service] * bool(service)
        holders |= {tie.listed_in: tie.service_id for tie in held.terms.ties}
    elections = state.elections.entries.items()
    assert holders == {n: e.service_id for n, e in elections if e.end is None}
    assert not state.elections.moved
    for name, service_id in holders.items():
        # No test moves a leader under schema 12 and then upgrades.
        found = machine.catalog.registration(service_id)
        if found and found.name == name and state.rules.lead_stays_at_address:
            host, _, port = state.elections.entries[name].address.rpartition(":")
            granted_at = canonical_host(host), int(port)
            assert (canonical_host(found.host), found.port) == granted_at

    for name, delay in store.delays.items():
        if delay.former is None:
            assert (name, delay.cause) == (EVERY_LOCK, LockEnd.RESTORED)
            assert (len(store.delays), fences) == (1, [])
        else:
            assert delay.cause in (LockEnd.BROKEN, LockEnd.NOT_LISTED)
            assert delay.keys == (name,) == (delay.former.id,)
            assert delay.ended_at == delay.former.renewed_at
            assert delay.lasts_s == delay.former.terms.lasts_s
