"""A mistake in the table of an issuer locks no pod out, and the doctor names it."""

import json
import signal
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.issuer import CLUSTER, SHOP, URL
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.node.issuer_keys import FILE_NAME, KEYS_STALE
from tests.integration.registry.commands.own_replica import run

pytestmark = pytest.mark.e2e


@contextmanager
def issuer_site(folder: Path, authority: Authority) -> Iterator[str]:
    """Serve keys, an empty set and a page by https; yield the URL."""
    folder.mkdir()
    (folder / "keys").write_text(json.dumps({"keys": [CLUSTER.jwk]}))
    (folder / "empty").write_text('{"keys": []}')
    (folder / "page").write_text("<html>Please log in</html>")
    tls = authority.issue("issuer", dns=("localhost",))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls.cert_file, tls.key_file)
    handler = partial(SimpleHTTPRequestHandler, directory=str(folder))
    with ThreadingHTTPServer((LOOPBACK, 0), handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        try:
            yield f"https://localhost:{server.server_port}"
        finally:
            server.shutdown()
            thread.join()


def test_heartbeats_go_on_through_mistakes_and_a_restart(tmp_path: Path) -> None:
    file, authority, token = tmp_path / "t.toml", Authority(tmp_path), CLUSTER.token()
    settings = {"SERVICE_REGISTRY_TOKENS_FILE": str(file)}
    with (
        issuer_site(tmp_path / "site", authority) as site,
        process_cluster(
            tmp_path, size=1, settings=lambda _: settings, start=False
        ) as cluster,
    ):
        (replica,) = cluster
        right = {"url": URL, "keys_url": f"{site}/keys", "ca_file": authority.ca_file}

        def write(**changes: str) -> None:
            lines = (f'{name} = "{text}"\n' for name, text in (right | changes).items())
            file.write_text(f"{SHOP}[[issuer]]\n{''.join(lines)}")

        def post(path: str, body: object = None) -> int:
            url, headers = replica.url, replica.headers
            return ask(url, path, method="POST", body=body, headers=headers).status

        def beats_until_logged(reason: str) -> None:
            def is_logged() -> bool:
                assert post("/heartbeat/web-1") == 200
                return reason in str(replica.logged("Cannot fetch keys"))

            wait_until(is_logged, reason)
            assert post("/heartbeat/web-1") == 200

        write()
        replica.headers = {"Authorization": f"Bearer {token}"}
        cluster.start()
        web = {"name": "web", "service_id": "web-1", "host": LOOPBACK, "port": 1}
        assert post("/register", web) == 200
        for reason, mistake in {
            "no.crt": {"ca_file": f"{tmp_path}/no.crt"},
            "no.token": {"token_file": f"{tmp_path}/no.token"},
            "not the expected JSON": {"keys_url": f"{site}/page"},
            "no usable key": {"keys_url": f"{site}/empty"},
            "kyes answered 404": {"keys_url": f"{site}/kyes"},
        }.items():
            write(**mistake)
            replica.send(signal.SIGHUP)
            beats_until_logged(reason)

        replica.kill()
        replica.log.write_text("")
        cluster.start()
        beats_until_logged("kyes answered 404")
        assert KEYS_STALE in str(ask(replica.url, "/health")["degraded"])
        said = run(replica.url, "doctor", SERVICE_REGISTRY_TOKEN=token).output
        assert f"its new source, {site}/kyes, gives no keys" in " ".join(said.split())

        replica.kill()
        (stored,) = tmp_path.rglob(FILE_NAME)
        stored.write_text(stored.read_text().replace('"first"', '"firsu"'))
        write()
        cluster.start()
        (line,) = replica.logged("Stored keys are ignored")
        assert line["file"] == str(stored)
        assert post("/heartbeat/web-1") == 200
