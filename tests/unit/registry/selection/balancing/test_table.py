"""The table of policies."""

from registry.selection.balancing import NAMES, POLICIES
from tests.unit.registry.selection.balancing.pools import first_begins


def test_the_table_names_the_policies_of_the_api() -> None:
    assert set(NAMES) == {
        "round_robin",
        "least_connections",
        "weighted",
        "p2c",
        "adaptive",
        "consistent_hash",
    }


def test_only_consistent_hash_needs_a_key() -> None:
    needy = [name for name in NAMES if POLICIES[name](first_begins).needs_key]
    assert needy == ["consistent_hash"]
