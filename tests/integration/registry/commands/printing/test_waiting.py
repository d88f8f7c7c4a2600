"""A command says what it waits for, and its error says that there is no leader."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from unittest import mock

import pytest

from registry.commands.asking import replicas
from registry.commands.printing import waiting
from tests.support.command_line import run
from tests.support.fakes.canned_server import canned_server
from tests.support.fakes.web_server import web_server

REGISTER = ("register", "shop", "10.0.0.7", "9000")
LED = '{"node_id": "a", "leader": "a", "members": []}'
LEADERLESS = '{"node_id": "a", "leader": null, "members": []}'
DONE = (200, '{"service_id": "shop-7"}')
NO_LEADER = (503, '{"code": "no_leader", "detail": "late"}')


@contextmanager
def slow_replica(cluster: str | None, *, at_most_s: float = 30.0) -> Iterator[str]:
    """Serve a write once the command has said something. None: a frozen replica."""
    has_said, say = threading.Event(), waiting.say

    def said(*lines: str, err: bool) -> None:
        say(*lines, err=err)
        has_said.set()

    def answer(method: str, path: str, body: bytes) -> tuple[int, str]:
        if path == "/cluster" and cluster:
            return 200, cluster
        has_said.wait(at_most_s)
        return DONE

    with (
        mock.patch.multiple(waiting, say=said, TELL_AT_S=(0.01,)),
        mock.patch.object(replicas, "LOOK_S", 10.0 if cluster else 0.05),
        web_server(answer) as url,
    ):
        yield url


@pytest.mark.parametrize(
    ("cluster", "cause"),
    [
        (LEADERLESS, "a leader: the cluster has none; `registry doctor` says why"),
        (None, "{} (it does not answer)"),
    ],
)
def test_trouble_is_told_on_stderr(cluster: str | None, cause: str) -> None:
    with slow_replica(cluster) as url:
        done = run(url, *REGISTER)

    assert (done.exit_code, done.stdout) == (0, "shop-7\n")
    assert done.stderr == f"registry: waiting for {cause.format(url)}\n"


def test_an_ordinary_wait_is_told_only_in_a_terminal() -> None:
    with slow_replica(LED, at_most_s=0.2) as url:
        assert run(url, *REGISTER).stderr == ""
    with (
        slow_replica(LED) as url,
        mock.patch("click.testing._NamedTextIOWrapper.isatty", return_value=True),
    ):
        assert f"waiting for an answer from {url}" in run(url, *REGISTER).stderr


def test_nothing_is_told_beside_json() -> None:
    with slow_replica(LEADERLESS, at_most_s=0.2) as url:
        assert run(url, *REGISTER, "--output", "json").stderr == ""


@pytest.mark.parametrize(
    ("refusal", "cluster", "is_told"),
    [
        (NO_LEADER, LEADERLESS, True),
        ((504, '{"code": "outcome_unknown"}'), LEADERLESS, True),
        ((504, '{"code": "outcome_unknown"}'), LED, False),
    ],
)
def test_the_error_names_the_doctor_if_there_is_no_leader(
    refusal: tuple[int, str], cluster: str, is_told: bool
) -> None:
    answers = {"POST /register": refusal, "GET /cluster": (200, cluster)}
    with canned_server(answers) as server, mock.patch.object(replicas, "LOOK_S", 10.0):
        done = run(server.url, *REGISTER)
        document = json.loads(run(server.url, *REGISTER, "--output", "json").stderr)

    assert done.exit_code == 3
    assert done.stderr.startswith("Error: the cluster has no leader: ") is is_told
    assert done.stderr.endswith("\n  try: registry doctor\n") is is_told
    assert document.keys() == {"detail", "tried"}
    assert document["detail"] == "no replica could answer"
