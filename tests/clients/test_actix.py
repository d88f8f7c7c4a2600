"""The Rust module of docs/examples/, in the service that its guide shows."""

import json
import re
import signal
import threading
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import pytest

from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.programs import END_S, Program
from bench.launchers.waiting import LOOK_EVERY_S, wait_until
from registry.http.access import token_file
from registry.http.access.grants import Permission
from tests.clients.running import SOURCES, installed
from tests.clients.site import Site
from tests.support.pages import block_with

pytestmark = pytest.mark.clients

PAGE = "docs/guides/actix.md"


class Checkout:
    """The guide's service, once it listens."""

    def __init__(self, site: Site, urls: str, **settings: str) -> None:
        self.port = site.ports.take()
        self.url = f"http://{LOOPBACK}:{self.port}"
        settings |= {"SERVICE_REGISTRY_URL": urls, "PORT": str(self.port)}
        self.program: Program = site.run(installed("actix") / "checkout", **settings)
        wait_until(self._listens, "its start")

    def _listens(self) -> bool:
        self.program.assert_running()
        return try_ask(self.url, "/") is not None

    def shops(self) -> set[int]:
        reply = ask(self.url, "/shops", timeout_s=END_S)
        assert reply.status == 200, reply.body
        return {port for _, port in json.loads(reply.body)}


class Impostor(ThreadingHTTPServer):
    """Records the requests, and sends a redirect or passes them on to a replica."""

    def __init__(self, target: str, *, redirects: bool) -> None:
        super().__init__((LOOPBACK, 0), _ImpostorHandler)
        self.url = f"http://{LOOPBACK}:{self.server_address[1]}"
        self.target, self.redirects = target, redirects
        self.tokens: list[str | None] = []


class _ImpostorHandler(BaseHTTPRequestHandler):
    server: Impostor

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.tokens.append(self.headers["Authorization"])
        if self.server.redirects:
            self.send_response(307)
            self.send_header("Location", self.server.target + self.path)
            self.end_headers()
        elif body:  # The replica's response gets lost.
            ask(self.server.target, self.path, method="POST", body=json.loads(body))

    def log_message(self, format: str, *args: object) -> None:
        pass


@contextmanager
def impostor(target: str, *, redirects: bool = False) -> Iterator[Impostor]:
    with Impostor(target, redirects=redirects) as server:
        threading.Thread(target=server.serve_forever, args=(LOOK_EVERY_S,)).start()
        try:
            yield server
        finally:
            server.shutdown()


def registrations(site: Site) -> list[Any]:
    found = site.ask("GET", "/services/checkout/registrations?consistent=true")
    return list(json.loads(found.body)["registrations"])


def wait_registered(site: Site) -> Any:
    wait_until(lambda: bool(registrations(site)), "the registration")
    (only,) = registrations(site)
    return only


def wait_for_heartbeat(site: Site) -> None:
    before = wait_registered(site)

    def has_heartbeat() -> bool:
        (now,) = registrations(site)
        assert now["generation"] == before["generation"]
        return bool(now["last_heartbeat"] != before["last_heartbeat"])

    wait_until(has_heartbeat, "a heartbeat")


@pytest.mark.gate
def test_the_tests_build_with_the_crates_of_the_guide() -> None:
    command = block_with("bash", "cargo add", PAGE).partition("cargo add")[2]
    manifest = tomllib.loads((SOURCES / "actix" / "Cargo.toml").read_text())
    built = {"--features", *manifest["dependencies"]}
    for crate, entry in manifest["dependencies"].items():
        if isinstance(entry, dict):
            built |= {f"{crate}/{feature}" for feature in entry["features"]}

    assert set(re.findall(r"[-/\w]+", command)) == built


def test_with_tokens_and_tls_it_stays_registered_until_sigterm(site: Site) -> None:
    rights = {Permission.REGISTER: ["checkout"], Permission.DISCOVER: ["shop"]}
    (old, old_digest), (new, new_digest) = token_file.mint(), token_file.mint()
    old_entry = token_file.entry("old", rights, admin=False) % old_digest
    new_entry = token_file.entry("new", rights, admin=False) % new_digest
    site.start(with_tls=True, entries=old_entry + new_entry)
    (site.folder / "token").write_text(f"{old}\n")
    leader, shop = site.cluster.leader(), site.registered_shop()
    checkout = Checkout(
        site,
        f"{leader.url},{site.urls}",
        SERVICE_REGISTRY_TOKEN_FILE="token",
        SERVICE_REGISTRY_CA_FILE=site.ca_file,
    )
    first = wait_registered(site)
    assert (first["host"], first["port"]) == (LOOPBACK, checkout.port)
    site.expect(checkout.shops, {shop.port})

    site.kill_leader()
    assert checkout.shops() == {shop.port}
    wait_for_heartbeat(site)

    # The token rotates, and the old one stops working.
    (site.folder / "next").write_text(f"{new}\n")
    (site.folder / "next").replace(site.folder / "token")
    tokens = site.folder / "tokens.toml"
    (site.folder / "next").write_text(tokens.read_text().replace(old_entry, ""))
    (site.folder / "next").replace(tokens)

    def is_old_token_refused() -> bool:
        headers = {"Authorization": f"Bearer {old}"}
        replies = (ask(u, "/services/shop", headers=headers) for u in site.cluster.urls)
        return all(reply.status == 401 for reply in replies)

    wait_until(is_old_token_refused, "the end of the old token")
    assert checkout.shops() == {shop.port}

    site.ask("DELETE", f"/deregister/{first['service_id']}")
    assert wait_registered(site)["service_id"] == first["service_id"]

    checkout.program.process.send_signal(signal.SIGTERM)
    checkout.program.assert_succeeds()
    assert registrations(site) == []


def test_it_starts_while_the_registry_is_down(site: Site) -> None:
    site.start()
    urls = site.urls
    for replica in site.cluster:
        replica.kill()

    # As in an image without certificates, which plain http must not need.
    nothing = {"SSL_CERT_FILE": "/dev/null", "SSL_CERT_DIR": str(site.folder / "none")}
    checkout = Checkout(site, urls, **nothing)
    wait_until(lambda: "cannot keep checkout" in checkout.program.output, "its error")
    assert ask(checkout.url, "/shops").status == 502

    site.cluster.start()
    wait_registered(site)


def test_a_lost_response_and_a_frozen_replica_leave_one_registration(
    site: Site,
) -> None:
    site.start()
    _, frozen = (one for one in site.cluster if one is not site.cluster.leader())
    site.replica = site.cluster.leader()
    frozen.send(signal.SIGSTOP)
    with impostor(site.replica.url) as losing:
        Checkout(site, f"{losing.url},{frozen.url},{site.replica.url}")
        first = wait_registered(site)
        wait_until(lambda: registrations(site) != [first], "the retry")
        wait_for_heartbeat(site)
    frozen.send(signal.SIGCONT)

    assert len(losing.tokens) == 1
    assert [one["service_id"] for one in registrations(site)] == [first["service_id"]]


@pytest.mark.parametrize("has_https", [False, True])
def test_the_token_goes_neither_to_a_redirect_nor_over_http_beside_https(
    site: Site, has_https: bool
) -> None:
    https = f",https://{LOOPBACK}:{site.ports.take()}" if has_https else ""
    with impostor("") as target, impostor(target.url, redirects=True) as first:
        checkout = Checkout(site, first.url + https, SERVICE_REGISTRY_TOKEN="secret")
        wait_until(lambda: "307" in checkout.program.output, "its error")

    assert set(first.tokens) == {None if has_https else "Bearer secret"}
    assert target.tokens == []
    assert "secret" not in checkout.program.output
