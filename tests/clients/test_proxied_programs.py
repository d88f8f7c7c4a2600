"""uWSGI, Tomcat, S3, WebDAV and gRPC, with `registry proxy` in between."""

import os
import shlex
import signal
import sys
from contextlib import ExitStack, suppress
from types import SimpleNamespace

import grpc
import pytest
import requests

from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.programs import Program
from bench.launchers.waiting import MAX_WAIT_S, wait_until
from tests.clients.proxied_site import proxied_site
from tests.clients.running import SOURCES, SPRING_START_S, installed, on_path
from tests.support.pages import block_with

pytestmark = pytest.mark.clients

CLEANS_UP = """
import time

def app(environ, start):
    environ["wsgi.input"].read()
    start("200 OK", [("Content-Length", "2")])
    yield b"ok"
    time.sleep(0.005)
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with proxied_site(tmp_path_factory.mktemp("programs")) as site:
        yield site


@pytest.fixture
def serve(site, tmp_path):
    """Starts and registers a server. PORT in its command stands for its port."""

    def end(program):
        with suppress(ProcessLookupError):
            os.killpg(program.process.pid, signal.SIGKILL)
        program.kill()

    def start(name, *command, **settings):
        port = reserved_port()
        words = [str(word).replace("PORT", str(port)) for word in command]
        program = Program(["setsid", *words], settings, tmp_path / "server.log")
        stack.callback(end, program)

        def answers():
            program.assert_running()
            return try_ask(f"http://{LOOPBACK}:{port}", "/")

        wait_until(answers, f"a response of {name}", deadline_s=SPRING_START_S)
        site.add(name, SimpleNamespace(port=port))

    with ExitStack() as stack:
        yield start


@pytest.mark.parametrize(
    ("way", "has_header"),
    [("proxy", True), ("envoy", True), ("gateway", True), ("proxy", False)],
)
def test_posts_reach_uwsgi(site, serve, tmp_path, way, has_header):
    recipe = block_with("bash", "-- uwsgi", "docs/guides/frameworks.md")
    options = recipe.partition("-- uwsgi")[2].replace("\\\n", "")
    if not has_header:
        options = options.replace("Connection: close", "X-Other: 1")
    (tmp_path / "app.py").write_text(CLEANS_UP)
    serve(
        name := f"{way}-uwsgi-{has_header:d}",
        *(sys.executable, "-c", "import pyuwsgi; pyuwsgi.run()"),
        *shlex.split(options.replace(":9000", f"{LOOPBACK}:PORT")),
        PYTHONPATH=str(installed("servers")),
    )
    with site.proxy(way, name) as [to]:
        statuses = [
            ask(to.origin, to.path, method="POST", body={}, headers=to.headers).status
            for _ in range(400)
        ]
    # Without the header, the proxy may learn from one failure.
    assert statuses.count(200) >= (400 if has_header else 399)


def test_session_of_tomcat_lasts(site, serve):
    jars = os.pathsep.join(map(str, (installed("spring") / "lib").glob("[tj]*.jar")))
    source = SOURCES / "servers" / "Sessions.java"
    serve("proxy-tomcat", on_path("java"), "-cp", jars, source, "PORT")
    with site.proxy("proxy", "proxy-tomcat") as [route]:
        for url in (route.url, f"{route.url}app/"):
            with requests.Session() as session:
                session.trust_env = False
                ids = {session.get(url, timeout=MAX_WAIT_S).text for _ in range(3)}
                assert ids == {session.cookies["JSESSIONID"]}


def test_signatures_of_boto3_hold_at_an_own_port(site, serve, tmp_path):
    settings = {
        "PYTHONPATH": str(installed("storage")),
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }
    script, port = (sys.executable, SOURCES / "servers" / "s3.py"), reserved_port()
    serve("proxy-s3", *script, "serve", "PORT", **settings)
    with site.proxy("proxy", "proxy-s3", more=[f"--http={port}=proxy-s3"]):
        client = Program([*script, "call", str(port)], settings, tmp_path / "boto.log")
        try:
            client.assert_succeeds()
        finally:
            client.kill()


def test_webdav_moves_a_file_at_an_own_port(site, serve, tmp_path):
    serve(
        "proxy-dav",
        *(sys.executable, "-m", "wsgidav.server.server_cli", "--auth=anonymous"),
        *(f"--host={LOOPBACK}", "--port=PORT", f"--root={tmp_path}"),
        PYTHONPATH=str(installed("storage")),
    )
    address = f"{LOOPBACK}:{reserved_port()}"
    with site.proxy("proxy", "proxy-dav", more=[f"--http={address}=proxy-dav"]):
        url = f"http://{address}"
        ask(url, "/old", method="PUT", body=7)
        ask(url, "/old", method="MOVE", headers={"Destination": f"{url}/new"})
        assert ask(url, "/new").body == b"7"


def test_grpc_client_at_the_http_port_is_told_what_to_do(site, serve):
    serve("proxy-web", sys.executable, "-m", "http.server", "-b", LOOPBACK, "PORT")
    with site.proxy("proxy", "proxy-web") as [route]:
        address = route.origin.removeprefix("http://")
        with grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            for body in (b"", bytes(200_000), b""):
                with pytest.raises(grpc.RpcError) as raised:
                    channel.unary_unary("/shop.Shop/Buy")(body, timeout=MAX_WAIT_S)
                assert "--tcp PORT=NAME" in raised.value.details()
