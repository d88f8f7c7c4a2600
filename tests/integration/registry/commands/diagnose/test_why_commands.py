"""`registry why` against servers with canned answers."""

import json

from tests.support.command_line import run, unused_url
from tests.support.fakes.canned_server import canned_server
from tests.support.why_answers import ANSWER, WHY, cluster


def test_why_asks_every_member_and_names_silent_ones() -> None:
    said = {WHY: (200, json.dumps(ANSWER))}
    with canned_server(said) as first, canned_server(said) as second:
        first.answers["GET /cluster"] = cluster(first.url, second.url, unused_url())
        text = run(first.url, "why", "web")
        document = run(first.url, "why", "web", "--output", "json")

    lines = text.output.splitlines()
    assert lines[:3] == ["web: 0 of 1 healthy", "- h:80 is unhealthy", "    try: look"]
    assert lines[3].startswith("c did not answer: ")
    assert list(json.loads(document.output)["answers"]) == ["a", "b"]
    assert [text.exit_code, document.exit_code] == [0, 0]


def test_why_fails_if_no_member_answers() -> None:
    with canned_server({}) as server:
        server.answers["GET /cluster"] = cluster(unused_url(), "")
        result = run(server.url, "why", "web")

    assert result.exit_code == 3
    assert "b: its address is not known" in result.output


def test_an_unreadable_answer_does_not_hide_the_others() -> None:
    with (
        canned_server({WHY: (200, json.dumps(ANSWER))}) as first,
        canned_server({WHY: (200, "{}")}) as second,
    ):
        first.answers["GET /cluster"] = cluster(first.url, second.url)
        result = run(first.url, "why", "web")

    assert result.output.startswith("web: 0 of 1 healthy")
    assert "does not come from a service registry" in result.output
    assert result.exit_code == 0


def test_a_drain_warns_even_if_the_replica_is_too_old_for_states() -> None:
    answers = {
        "POST /instances/w/drain": (200, '{"service_id": "w", "status": "draining"}'),
        "GET /instances/w?consistent=true": (200, '{"service_name": "web"}'),
        "GET /why?q=web&consistent=true": (200, json.dumps(ANSWER)),
    }
    with canned_server(answers) as server:
        result = run(server.url, "drain", "w")

    assert "web has no healthy instance now" in result.stderr
