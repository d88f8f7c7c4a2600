"""What a replica waits for names each peer once, with the reason."""

from registry.replication.consensus import with_reasons


def test_each_peer_is_named_once_with_its_reason() -> None:
    waiting_for = "a leader; out of reach: b, c"
    known = with_reasons(waiting_for, {"b": "b:8101: connection refused"})

    assert known == "a leader; out of reach: b (b:8101: connection refused); c"
    assert with_reasons("the leader's log", {"b": "x"}) == "the leader's log: b (x)"
