"""The derived indexes of the store of keys equal those rebuilt from its records."""

from registry.state.keys.store import ROOT, Store


def check(store: Store) -> None:
    """Raise AssertionError if an index is wrong."""
    pairs = [store.pairs[key] for key in sorted(store.pairs, key=str.encode)]
    held: dict[str, set[str]] = {}
    for pair in pairs:
        if pair.session_id:
            held.setdefault(pair.session_id, set()).add(pair.key)
    delayed = [key for delay in store.delays.values() for key in delay.keys]
    pair_bytes = sum(len(pair.key.encode()) + len(pair.value) for pair in pairs)

    assert list(store.walk(ROOT)) == pairs
    assert store.held == held
    assert held.keys() <= store.sessions.keys()
    assert sorted(store.delayed) == sorted(delayed)
    assert not store.delays.keys() & store.sessions.keys()
    assert not any(store.delayed & keys for keys in held.values())
    delayed_bytes = sum(len(key) + store.limits.delayed_key_bytes for key in delayed)
    assert store.size_bytes == pair_bytes + sum(map(len, store.stamps)) + delayed_bytes
    terms = [session.terms for session in store.sessions.values()]
    assert store.terms_bytes == sum(one.extra_bytes for one in terms)
    assert all(store.count(folder) for folder in store.stamps if folder != ROOT)
    assert max(store.stamps_within(ROOT), default=1) == max(
        store.stamps.values(), default=1
    )
