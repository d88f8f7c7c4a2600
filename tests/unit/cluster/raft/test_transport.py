"""Translate: what the library says, as messages; what it may never say, as an error."""

import pytest

from cluster.raft.transport import Votes, to_message
from cluster.raft.wire import ForwardAnswer, Message, RequestVote, TimeoutNow, Vote


def test_each_voter_counts_once_in_a_term() -> None:
    votes = Votes()
    votes.asked(3, now_s=1.0)

    assert votes.is_new("b", 3, now_s=1.1, count_s=1.0)
    assert not votes.is_new("b", 3, now_s=1.2, count_s=1.0)
    assert votes.is_new("c", 3, now_s=1.2, count_s=1.0)
    assert not votes.is_new("d", 2, now_s=1.2, count_s=1.0)


def test_the_time_for_votes_begins_with_the_first_request() -> None:
    votes = Votes()
    votes.asked(3, now_s=1.0)
    votes.asked(3, now_s=1.9)

    assert not votes.is_new("b", 3, now_s=2.1, count_s=1.0)
    votes.asked(4, now_s=2.2)
    assert votes.is_new("b", 4, now_s=3.1, count_s=1.0)


TRANSLATIONS: list[tuple[dict[str, object], Message]] = [
    (
        {"type": "request_vote", "term": 4, "last_log_index": 9, "last_log_term": 3},
        RequestVote(4, 9, 3),
    ),
    ({"type": "response_vote", "term": 4}, Vote(4)),
    ({"type": "timeout_now", "term": 5}, TimeoutNow(5)),
    (
        {
            "type": "apply_command_response",
            "request_id": 7,
            "log_idx": 12,
            "log_term": 5,
        },
        ForwardAnswer(7, 12, 5, 0),
    ),
    (
        {"type": "apply_command_response", "request_id": 7, "error": 2},
        ForwardAnswer(7, 0, 0, 2),
    ),
]


@pytest.mark.parametrize(
    ("said", "message"), TRANSLATIONS, ids=lambda v: str(type(v).__name__)
)
def test_each_kind_has_its_message(said: dict[str, object], message: Message) -> None:
    assert to_message(said) == message


@pytest.mark.parametrize(
    "kind", ["append_entries", "next_node_idx", "apply_command", "add", ""]
)
def test_an_unexpected_message_of_the_library_raises(kind: str) -> None:
    with pytest.raises(RuntimeError, match="unexpected"):
        to_message({"type": kind})
