"""Commands in the environment of a replica find its socket and its authority."""

import asyncio
import json
import os
import select
import socket
from contextlib import suppress
from http.client import HTTPSConnection
from pathlib import Path

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.ports import refusing_port
from registry.client.asking.addresses import DEFAULT_URL
from registry.http.access.certificates import Certificates
from tests.integration.registry.commands.own_replica import CERTIFICATE, KEY, run
from tests.support.api.harness import running
from tests.support.api.tls import files_of, serving
from tests.support.api.tokens import gate_of
from tests.support.fakes.canned_server import canned_server
from tests.support.until import STEP_DEADLINE_S

CLIENTS = "SERVICE_REGISTRY_TLS_CLIENT_CA_FILE"
BIND, DATA_DIR = "SERVICE_REGISTRY_BIND", "SERVICE_REGISTRY_DATA_DIR"


@pytest.mark.parametrize("authority_file", ["ca.pem", "ca.crt"])
async def test_authority_beside_the_certificate_is_trusted(
    tmp_path: Path, authority_file: str
) -> None:
    authority = Authority(tmp_path)
    files = files_of(authority)
    certificates = Certificates(files, are_clients_known_otherwise=True)
    authority.ca_file.rename(tmp_path / authority_file)
    other = Authority(tmp_path, "other").ca_file
    own = {CERTIFICATE: files.cert_file}
    async with serving(certificates) as port:
        beside, with_more, elsewhere = [
            await asyncio.to_thread(
                run, f"https://localhost:{port}", "services", **settings
            )
            for settings in (own, own | {"SSL_CERT_FILE": str(other)}, {})
        ]

    assert beside.exit_code == with_more.exit_code == 0, beside.output
    assert "its certificate is not trusted here" in elsewhere.output


async def test_replicas_that_know_clients_by_certificates_are_shown_one(
    tmp_path: Path,
) -> None:
    files = files_of(Authority(tmp_path))
    certificates = Certificates(files, are_clients_known_otherwise=False)
    own = {CERTIFICATE: files.cert_file, KEY: files.key_file}
    async with serving(certificates) as port:
        beside, elsewhere = [
            await asyncio.to_thread(
                run, f"https://localhost:{port}", "services", **settings
            )
            for settings in (own | {CLIENTS: files.client_ca_file}, own)
        ]

    assert beside.exit_code == 0, beside.output
    assert "perhaps it requires a client certificate" in elsewhere.output


@pytest.mark.parametrize("command", ["services", "status", "keys put a b"])
async def test_refusal_that_arrives_before_the_request_is_sent_names_the_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    connect = HTTPSConnection.connect

    def connect_until_reset(connection: HTTPSConnection) -> None:
        connect(connection)
        # The replica has closed, so it answers any byte with a reset.
        select.select([connection.sock], [], [], STEP_DEADLINE_S)
        with suppress(OSError):
            os.write(connection.sock.fileno(), b" ")
        hang_ups = select.poll()
        hang_ups.register(connection.sock, select.POLLHUP)
        assert hang_ups.poll(STEP_DEADLINE_S * 1000)

    monkeypatch.setattr(HTTPSConnection, "connect", connect_until_reset)
    files = files_of(Authority(tmp_path))
    own = {CERTIFICATE: files.cert_file}
    async with serving(Certificates(files, are_clients_known_otherwise=False)) as port:
        url = f"https://localhost:{port}"
        result = await asyncio.to_thread(run, url, *command.split(), **own)

    assert "perhaps it requires a client certificate" in result.output


async def test_socket_is_found_by_the_file_of_settings_and_for_another_port(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv(DATA_DIR, raising=False)
    data, config = tmp_path / "data", tmp_path / "config" / "service_registry.json"
    data.mkdir()
    config.parent.mkdir()
    config.write_text(json.dumps({"cluster": {"data_dir": "data"}}))
    gate, at = gate_of("guest"), data / "admin.sock"
    async with running(gate=gate, admin_socket=at) as harness:
        port = harness.url.rpartition(":")[2]
        by_default, by_port, elsewhere = [
            await asyncio.to_thread(run, url, "services", **settings)
            for url, settings in (
                (DEFAULT_URL, {}),
                (harness.url, {BIND: f"0.0.0.0:{port}"}),
                (harness.url, {}),
            )
        ]

    assert by_default.exit_code == by_port.exit_code == 0, by_port.output
    assert "it needs a token" in elsewhere.output


def test_member_with_an_address_of_its_host_is_asked_where_its_peers_reach_it(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """As in deploy/compose.yaml, where ports are published to the host."""
    resolve = socket.getaddrinfo

    def resolve_peers(host: str, *details: int) -> object:
        return resolve("127.0.0.1" if host == "replica-b" else host, *details)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_peers)
    told = {"role": "leader", "term": 1, "index": 1, "leader": "a", "time_ms": None}
    with canned_server({}) as first, canned_server({}) as second:
        members = [
            {"node_id": "a", "http": first.url, "raft": "replica-a:8101"},
            {
                "node_id": "b",
                "http": f"http://localhost:{refusing_port()}",
                "raft": "replica-b:8101",
            },
        ]
        for server, node_id in ((first, "a"), (second, "b")):
            answer = json.dumps(told | {"node_id": node_id, "members": members})
            server.answers["GET /cluster"] = (200, answer)
        second.answers["GET /why?q=web&stale=1"] = (200, '{"query": "web"}')
        own = {BIND: second.url.removeprefix("http://")}
        found = run(first.url, "doctor", **own).output
        why = run(first.url, "why", "web", "--output", "json", **own)

    assert "2 of 2 replicas answer, a leads" in found
    assert json.loads(why.stdout)["answers"].keys() == {"b"}


def test_refusal_of_a_member_that_never_told_its_address_is_named(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """On the machine of a replica that the others have not let in since its start."""
    resolve = socket.getaddrinfo

    def resolve_peers(host: str, *details: int) -> object:
        return resolve("127.0.0.1" if host == "replica-b" else host, *details)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_peers)
    with canned_server({}) as first, canned_server({}) as second:
        members = [
            {"node_id": "a", "http": first.url},
            {"node_id": "b", "raft": "replica-b:8101", "trouble": "b: no certificate"},
        ]
        told = {"role": "follower", "term": 1, "index": 1, "leader": None}
        answer = json.dumps(told | {"node_id": "a", "members": members})
        first.answers["GET /cluster"] = (200, answer)
        second.answers["GET /cluster"] = (401, '{"code": "token_required"}')
        own = {BIND: second.url.removeprefix("http://")}
        found = run(first.url, "doctor", **own).output

    assert "- b: not asked, as we have no token that they know" in found
