"""Scripts that send a request and close the connection, as `nc -N` and `socat` do."""

import hashlib
import socket
import ssl
from contextlib import suppress
from functools import partial
from urllib.parse import urlsplit

import orjson
import pytest

from bench.launchers.certificates import Authority
from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from tests.support.api.http_bytes import get, register, request
from tests.support.api.tls import files_of

pytestmark = pytest.mark.e2e

TIMES = 20
CONSUL = {"Name": "web", "Address": "10.0.0.9"}


def _plain(address, sent, *, reads):
    with socket.create_connection(address, timeout=10.0) as own:
        own.sendall(sent)
        if not reads:
            return b""
        own.shutdown(socket.SHUT_WR)
        return own.makefile("rb").read()


def _by_tls(address, trust, sent, *, reads):
    """Send ``close_notify`` with the request. Python's sockets cannot read after it."""
    incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
    tls = trust.wrap_bio(incoming, outgoing, server_hostname="localhost")
    with socket.create_connection(address, timeout=10.0) as own:
        while tls.version() is None:
            try:
                tls.do_handshake()
            except ssl.SSLWantReadError:
                own.sendall(outgoing.read())
                incoming.write(own.recv(65536))
        tls.write(sent)
        with suppress(ssl.SSLWantReadError):
            tls.unwrap()
        own.sendall(outgoing.read())
        if not reads:
            return b""
        own.shutdown(socket.SHUT_WR)
        incoming.write(own.makefile("rb").read())
    received = b""
    with suppress(ssl.SSLZeroReturnError):
        while part := tls.read():
            received += part
    return received


def _try_all(send, *headers):
    def consul(port):
        body = orjson.dumps(CONSUL | {"ID": f"web-{port}", "Port": port})
        return request("PUT", "/v1/agent/service/register", *headers, body=body)

    def listed():
        answer = send(get("/services/web", *headers), reads=True)
        return len(orjson.loads(answer.partition(b"\r\n\r\n")[2])["instances"])

    for port in range(1, TIMES + 1):
        send(register(port, *headers), reads=False)
        send(consul(100 + port), reads=False)
        for sent in (register(200 + port, *headers), consul(300 + port), get("/ready")):
            assert send(sent, reads=True).startswith(b"HTTP/1.1 200")
    wait_until(lambda: listed() == 4 * TIMES, "all registrations")


def test_each_request_is_carried_out_and_answered(tmp_path):
    with process_cluster(tmp_path, size=1) as cluster:
        _try_all(partial(_plain, (LOOPBACK, urlsplit(cluster[ALONE].url).port)))


def test_the_same_with_a_token_and_tls(tmp_path):
    authority = Authority(tmp_path)
    files = files_of(authority)
    digest = hashlib.sha256(b"secret").hexdigest()
    tokens = tmp_path / "tokens.toml"
    tokens.write_text(f'[[token]]\nname = "ops"\nsha256 = "{digest}"\nadmin = true\n')
    settings = {
        "SERVICE_REGISTRY_TLS_CERT_FILE": files.cert_file,
        "SERVICE_REGISTRY_TLS_KEY_FILE": files.key_file,
        "SERVICE_REGISTRY_TOKENS_FILE": str(tokens),
    }
    trust = ssl.create_default_context(cafile=authority.ca_file)
    with process_cluster(
        tmp_path, size=1, settings=lambda _: settings, start=False
    ) as cluster:
        cluster[ALONE].start()
        send = partial(_by_tls, (LOOPBACK, urlsplit(cluster[ALONE].url).port), trust)

        def is_ready():
            with suppress(ConnectionRefusedError):
                return send(get("/ready"), reads=True).startswith(b"HTTP/1.1 200")

        wait_until(is_ready, "a ready replica")
        _try_all(send, "Authorization: Bearer secret")
