"""Connections are kept for a limited number of instances, always the same ones."""

from registry.health.probes.http import KeptPeers


def test_first_instances_keep_their_places() -> None:
    kept = KeptPeers(max_peers=2, idle_s=90.0)

    rounds = [
        [kept.may_keep("h", port, now_s=at_s) for port in (1, 2, 3)]
        for at_s in (0.0, 30.0, 60.0)
    ]

    assert rounds == [[True, True, False]] * 3


def test_place_of_an_idle_instance_becomes_free() -> None:
    kept = KeptPeers(max_peers=1, idle_s=90.0)
    kept.may_keep("h", 1, now_s=0.0)

    assert not kept.may_keep("h", 2, now_s=90.0)
    assert kept.may_keep("h", 2, now_s=91.0)
    assert not kept.may_keep("h", 1, now_s=92.0)


def test_no_connection_is_kept_without_places() -> None:
    assert not KeptPeers(max_peers=0, idle_s=1.0).may_keep("h", 1, now_s=5.0)
