"""Checks of a real https server that serves one connection at a time."""

import signal
import ssl
import threading
from contextlib import closing, contextmanager
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler
from socketserver import TCPServer

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, metric
from bench.launchers.waiting import wait_until
from tests.support.processes.duties import listed, register

pytestmark = pytest.mark.e2e
WORKERS = "registry_health_workers"


class KeepingAlive(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self):
        self.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")


@contextmanager
def serial_server(authority):
    files, context = (
        authority.issue("web", dns=("web",)),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    context.load_cert_chain(files.cert_file, files.key_file)
    with TCPServer(("127.0.0.1", 0), KeepingAlive) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def register_web(url, port, **check):
    checks = [{"path": "/", "tls": True, **check}]
    register(url, "web", "127.0.0.1", port, checks=checks, initial_status="starting")


def test_users_are_answered_between_checks(tmp_path):
    authority = Authority(tmp_path)
    with (
        serial_server(authority) as port,
        process_cluster(tmp_path, size=1) as (replica,),
    ):
        register_web(replica.url, port, tls_skip_verify=True, interval_seconds=5)
        wait_until(lambda: listed(replica.url, "web"), "a passed check")
        trust = ssl.create_default_context(cafile=authority.ca_file)
        trust.check_hostname = False
        for _ in range(12):
            with closing(
                HTTPSConnection("127.0.0.1", port, timeout=10, context=trust)
            ) as user:
                user.request("GET", "/")
                assert user.getresponse().status == 200


@pytest.mark.parametrize(
    "workers", [pytest.param(0, marks=pytest.mark.before_release), 1]
)
def test_authorities_are_read_again(tmp_path, workers):
    file, new = Authority(tmp_path, "old").ca_file, Authority(tmp_path, "new")
    old, settings = file.read_text(), tmp_path / "settings.json"
    settings.write_text(f'{{"health_check": {{"tls_ca_file": "{file}"}}}}')
    with (
        serial_server(new) as port,
        process_cluster(tmp_path, size=1, start=False) as cluster,
    ):
        (replica,) = cluster
        replica.arguments = ("--config", str(settings))
        replica.settings["HEALTH_CHECK_WORKERS"] = str(workers)
        replica.start()
        cluster.wait_ready()
        url, total = replica.url, "registry_health_checks_total"
        register_web(url, port, tls_server_name="web", interval_seconds=1)
        wait_until(lambda: metric(url, WORKERS) == workers, "the workers")
        assert not listed(url, "web")

        file.write_text(new.ca_file.read_text())
        replica.send(signal.SIGHUP)
        wait_until(lambda: listed(url, "web"), "trust in the new authority")
        assert not replica.logged("Changes wait for a restart")

        file.write_text("broken")
        wait_until(
            lambda: "check_ca_file_invalid" in str(ask(url, "/health").body), "a report"
        )
        wait_until(lambda: metric(url, WORKERS) == workers, "new workers")
        end = metric(url, total) + 3
        wait_until(lambda: metric(url, total) > end, "more checks")
        assert listed(url, "web")

        file.write_text(old)
        wait_until(lambda: not listed(url, "web"), "the end of that trust")
        assert not replica.logged("Health check worker failed")
