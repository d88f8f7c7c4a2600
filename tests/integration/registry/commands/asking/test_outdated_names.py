"""The name of a member leads nowhere; another member knows its IP address."""

import asyncio
import json
import socket
import time
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest

from bench.launchers.certificates import Authority
from registry.client.asking.addresses import URL_SETTING
from registry.client.credentials import FILE_SETTING, TOKEN_SETTING
from registry.commands.asking.all_replicas import EACH_TIMEOUT_S, Place, replica_at
from registry.commands.asking.replicas import authorization_for
from registry.http.access.certificates import Certificates
from tests.integration.registry.commands.own_replica import CERTIFICATE, run
from tests.integration.registry.commands.time_outs import recorded_time_outs
from tests.support.api.harness import LOOPBACK, running
from tests.support.api.tls import files_of, serving
from tests.support.api.tokens import TOKENS, gate_of
from tests.support.fakes.canned_server import canned_server


@pytest.fixture(autouse=True)
def outdated(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Nothing but literal addresses is resolved. Returns the names that were tried."""
    resolve, tried = socket.getaddrinfo, []

    def resolve_literal(host: str, *details: int, **options: int) -> object:
        if host != LOOPBACK:
            tried.append(host)
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return resolve(host, *details, **options)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_literal)
    return tried


def test_members_are_asked_at_their_ip_address(outdated: list[str]) -> None:
    told = {"role": "leader", "term": 1, "index": 1, "leader": "a", "time_ms": None}
    with canned_server({}) as first, canned_server({}) as second:
        port = second.url.rpartition(":")[2]
        at_b = {"http": f"http://registry-b:{port}", "ip_address": LOOPBACK}
        members = [{"node_id": "a", "http": first.url}, {"node_id": "b"} | at_b]
        for server, node_id in ((first, "a"), (second, "b")):
            answer = json.dumps(told | {"node_id": node_id, "members": members})
            server.answers["GET /cluster"] = (200, answer)
            server.answers["GET /why?q=web&stale=1"] = (200, '{"query": "web"}')
            server.answers["GET /metrics"] = (200, "registry_log_lines_lost_total 0\n")
        found = run(first.url, "doctor").output
        assert outdated == ["registry-b"]  # Each try of the name can take a second.
        why = run(first.url, "why", "web", "--output", "json")
        logs = run(first.url, "hana", "status", "--output", "json")

    assert "2 of 2 replicas answer, a leads" in found
    assert f"- b answers at {LOOPBACK}, but not at http://registry-b:{port}" in found
    assert json.loads(why.stdout)["answers"].keys() == {"a", "b"}
    assert None not in json.loads(logs.stdout).values()


async def test_certificate_must_still_be_for_the_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    files = files_of(Authority(tmp_path))
    monkeypatch.setenv(CERTIFICATE, files.cert_file)
    certificates = Certificates(files, are_clients_known_otherwise=True)
    async with serving(certificates) as port:
        right, wrong = [
            await asyncio.to_thread(
                replica_at,
                Place(f"https://{name}:{port}", LOOPBACK),
                authorization_for([]),
                timeout_s=EACH_TIMEOUT_S,
            )
            for name in ("localhost", "registry-b")
        ]

    assert right.status is not None
    assert right.ip_address == LOOPBACK
    assert wrong.status is None


async def test_token_is_sent_there_only_if_the_url_gets_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.delenv(FILE_SETTING, raising=False)
    monkeypatch.setenv(TOKEN_SETTING, TOKENS["guest"][0])
    async with running(gate=gate_of("guest")) as harness:
        url = f"http://registry-b:{harness.port}"
        sent, withheld = [
            await asyncio.to_thread(
                replica_at,
                Place(url, LOOPBACK),
                authorization_for([url, *others]),
                timeout_s=EACH_TIMEOUT_S,
            )
            for others in ([], ["https://registry-a"])
        ]

    assert sent.status is not None
    assert withheld.missing_setting == URL_SETTING


def test_both_attempts_share_the_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """Nobody answers at the name's address, nor at the other one."""
    time_outs_s = recorded_time_outs(monkeypatch)
    # Each look at this clock takes 0.1 s.
    clock = SimpleNamespace(monotonic=count(0.0, 0.1).__next__, time=time.time)
    monkeypatch.setattr("registry.commands.asking.all_replicas.time", clock)
    with socket.create_server((LOOPBACK, 0)) as hung:
        place = Place(f"http://registry-b:{hung.getsockname()[1]}", LOOPBACK)
        answer = replica_at(place, authorization_for([]), timeout_s=0.3)

    assert answer.reason.startswith("the host name cannot be resolved")
    assert time_outs_s == pytest.approx([0.3, 0.2])
