"""SnapshotReceiver: what is whole and true is installed; every sender is answered."""

import errno

from cluster.raft.snapshot_receiver import FULL_PAUSE_S
from cluster.storage.snapshots import snapshot_name
from tests.unit.cluster.raft.snapshots import INDEX, PIECE_BYTES, TERM, Source, Target

CONTENT = Source().content


def test_a_snapshot_is_asked_for_and_each_piece_acknowledged() -> None:
    target = Target()
    target.offered(CONTENT)
    assert target.acks() == [("a", INDEX, 0, False)]
    target.worker.eager = False
    target.piece(0, CONTENT[:PIECE_BYTES])
    assert len(target.acks()) == 1
    target.worker.release()

    assert target.acks()[1:] == [("a", INDEX, PIECE_BYTES, False)]


def test_the_whole_is_installed_and_then_acknowledged() -> None:
    target = Target()
    target.offered(CONTENT)
    target.whole(CONTENT)
    assert [meta.index for meta in target.installs] == [INDEX]
    assert target.files.content(snapshot_name(INDEX)) == CONTENT
    assert all(not finished for *_, finished in target.acks())
    target.receiver.installed()

    assert target.acks()[-1] == ("a", INDEX, 0, True)


def test_what_is_known_already_is_declined() -> None:
    target = Target()
    target.known.add((INDEX, TERM))
    target.offered(CONTENT)
    target.whole(CONTENT)

    assert target.acks() == [("a", INDEX, 0, True)]
    assert target.installs == []


def test_pieces_that_do_not_follow_are_ignored() -> None:
    target = Target()
    target.piece(0, b"x")
    target.offered(CONTENT)
    target.piece(PIECE_BYTES, b"gap")
    target.piece(0, b"x", peer="c")
    target.piece(0, b"x", index=INDEX + 1)

    assert target.acks() == [("a", INDEX, 0, False)]
    assert target.receiver.rejected == 0


def test_a_newer_offer_replaces_an_incomplete_transfer() -> None:
    target = Target()
    target.offered(CONTENT)
    target.piece(0, CONTENT[:PIECE_BYTES])
    target.offered(CONTENT, peer="c", index=INDEX + 9)

    assert target.acks()[-2:] == [("a", INDEX, 0, True), ("c", INDEX + 9, 0, False)]
    assert target.files.names() == []


def test_a_sender_may_start_again_after_a_repeated_offer() -> None:
    target = Target()
    target.offered(CONTENT)
    target.piece(0, CONTENT[:PIECE_BYTES])
    target.offered(CONTENT)
    target.whole(CONTENT)

    offsets = range(0, len(CONTENT), PIECE_BYTES)
    assert target.acks()[2:] == [("a", INDEX, offset, False) for offset in offsets]
    assert [meta.index for meta in target.installs] == [INDEX]


def test_a_sender_may_go_on_after_a_repeated_offer() -> None:
    target = Target()
    target.offered(CONTENT)
    target.piece(0, CONTENT[:PIECE_BYTES])
    target.offered(CONTENT)
    target.piece(PIECE_BYTES, CONTENT[PIECE_BYTES:])

    assert [meta.index for meta in target.installs] == [INDEX]


def test_another_file_for_the_same_index_restarts_the_transfer() -> None:
    target = Target()
    target.offered(CONTENT + b"longer")
    target.piece(0, bytes(PIECE_BYTES))
    target.offered(CONTENT)
    assert all(not finished for *_, finished in target.acks())
    target.whole(CONTENT)

    assert [meta.index for meta in target.installs] == [INDEX]


def test_an_offer_during_an_install_is_answered_afterwards() -> None:
    target = Target()
    target.offered(CONTENT)
    target.whole(CONTENT)
    target.offered(CONTENT, peer="c", index=INDEX + 9)
    before = len(target.acks())
    target.receiver.installed()

    assert target.acks()[before:] == [
        ("a", INDEX, 0, True),
        ("c", INDEX + 9, 0, True),
    ]


def test_a_damaged_snapshot_is_rejected_and_its_sender_informed() -> None:
    target = Target()
    damaged = CONTENT[:500] + bytes(5) + CONTENT[505:]
    target.offered(CONTENT)
    target.whole(damaged)
    assert target.receiver.rejected == 1
    assert target.installs == []
    assert target.failures == []
    assert target.acks()[-1] == ("a", INDEX, 0, True)
    target.offered(CONTENT)
    target.whole(CONTENT)

    assert [meta.index for meta in target.installs] == [INDEX]


def _fails_with(target: Target, code: int) -> None:
    def fail(operation: str) -> None:
        raise OSError(code, operation)

    target.files.on_operation = fail
    target.piece(0, CONTENT[:PIECE_BYTES])
    target.files.on_operation = lambda _: None


def test_a_full_disk_pauses_transfers_and_ends_nothing() -> None:
    target = Target()
    target.offered(CONTENT)
    _fails_with(target, errno.ENOSPC)
    answered = len(target.acks())
    target.offered(CONTENT)
    assert target.failures == []
    assert len(target.acks()) == answered
    target.clock.advance(FULL_PAUSE_S + 0.1)
    target.offered(CONTENT)

    assert target.acks()[-1] == ("a", INDEX, 0, False)


def test_a_broken_disk_ends_the_replica() -> None:
    target = Target()
    target.offered(CONTENT)
    _fails_with(target, errno.EIO)

    assert [type(error) for error in target.failures] == [OSError]


def test_a_lost_link_ends_an_incomplete_transfer() -> None:
    target = Target()
    target.offered(CONTENT)
    target.piece(0, CONTENT[:PIECE_BYTES])
    target.receiver.on_disconnected("c")
    assert target.files.names() != []
    target.receiver.on_disconnected("a")

    assert target.files.names() == []


def test_a_lost_link_does_not_end_an_install() -> None:
    target = Target()
    target.offered(CONTENT)
    target.whole(CONTENT)
    target.receiver.on_disconnected("a")
    target.receiver.installed()

    assert target.acks()[-1] == ("a", INDEX, 0, True)
