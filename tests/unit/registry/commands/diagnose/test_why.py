"""How `registry why` merges the answers of the replicas."""

from registry.commands.diagnose.why import answer_lines, merged_lines
from registry.wire.explanations import Why
from tests.support.why_answers import why_answer

REFUSED = {"code": "refused", "text": "1 refused here: port", "advice": "fix it"}
UNKNOWN = {"code": "unknown", "text": "nothing is known as x", "advice": ""}


def answer(*findings: dict[str, str]) -> Why:
    """Return one replica's answer about an unknown name."""
    return why_answer(query="x", findings=list(findings))


def test_common_lines_are_shown_once() -> None:
    same = {node_id: answer(UNKNOWN) for node_id in "abc"}
    assert merged_lines(same, {}) == ["- nothing is known as x"]


def test_lines_of_some_replicas_come_with_their_names() -> None:
    answers = {"a": answer(UNKNOWN, REFUSED), "b": answer(UNKNOWN)}
    lines = merged_lines(answers, {})

    assert lines[0] == "- nothing is known as x"
    assert lines[1] == "only a: 1 refused here: port\n    try: fix it"


def test_token_that_one_replica_has_refused_comes_first_as_the_cause() -> None:
    expired = {"code": "expired", "text": "h:80 is gone", "advice": "can it reach us?"}
    token = {"code": "token_refused", "text": "it was refused", "advice": "renew it"}

    assert merged_lines({"a": answer(expired), "z": answer(expired, token)}, {}) == [
        "- cause: it was refused\n    try: renew it",
        "- h:80 is gone\n    try: can it reach us?",
    ]


def test_silent_replicas_are_named() -> None:
    lines = merged_lines({"a": answer(UNKNOWN)}, {"b": "timed out"})
    assert lines[-1] == "b did not answer: timed out"


def test_unknown_time_is_left_out() -> None:
    instance = {"host": "h", "port": 80, "status": "healthy", "cause": "registered"}
    known = {**instance, "since": "2026-01-22T23:54:00Z", "service_id": "i"}
    lines = merged_lines(
        {"a": why_answer(instances=[{**instance, "service_id": "j"}, known])}, {}
    )

    assert lines == [
        "- h:80 is healthy: registered (j)",
        "- h:80 is healthy since 2026-01-22T23:54:00Z: registered (i)",
    ]


def test_control_characters_of_clients_are_escaped() -> None:
    lines = merged_lines({"a": answer({"code": "x", "text": "a\x1b[2J"})}, {})
    assert lines == ["- a\\x1b[2J"]


def test_instances_that_breakers_cut_off_are_counted_and_marked() -> None:
    instance = {"host": "h", "port": 80, "status": "healthy", "cause": "registered"}
    answer: dict[str, object] = {
        "query": "web",
        "matched": "service",
        "counts": {"instances": 2, "healthy": 2},
        "instances": [
            instance | {"service_id": "i", "breaker": "open"},
            instance | {"service_id": "j", "port": 81},
        ],
    }

    assert answer_lines(why_answer(**answer)) == [
        "web: 2 of 2 healthy, 1 of them cut off by their breakers",
        "- h:80 is healthy: registered (i, breaker open)",
        "- h:81 is healthy: registered (j)",
    ]
