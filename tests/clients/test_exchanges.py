"""What works directly also works through the proxy and Envoy, or the manual says so."""

import ssl
import subprocess
import time
from contextlib import ExitStack, suppress

import pytest

from bench.launchers.certificates import Authority
from bench.launchers.http import TIMEOUT_S
from bench.launchers.ports import LOOPBACK, reserved_port
from tests.clients.exchanges.differences import ANY, expected
from tests.clients.exchanges.table import NOISE, TABLE, offer
from tests.clients.exchanges.wire import (
    CHUNKED,
    CLOSE,
    Instance,
    Way,
    chunks,
    request,
    response,
)
from tests.clients.proxied_site import proxied_site

pytestmark = pytest.mark.clients

IN_THE_GATE = ("proxy", "proxy-port")
BEFORE_RELEASE = ("direct", "proxy-port-https", "envoy", "gateway", "gateway-strip")


def direct(instance):
    return Way("direct", instance, instance.port, "shop.example.com")


def start(site, stack, program, folder):
    """Return the ways through one program."""
    instance, name = stack.enter_context(Instance()), f"{program}-shop"
    site.add(name, instance)

    def run(*more):
        (route,) = stack.enter_context(site.proxy(program, name, more=more))
        return int(route.origin.rpartition(":")[2])

    if program == "direct":
        return [direct(instance)]
    if program == "envoy":
        return [Way("envoy", instance, run(), name)]
    if program == "gateway":
        port = run(f"--route=/={name}")
        return [
            Way("gateway", instance, port, "shop.example.com"),
            Way("gateway-strip", instance, port, f"{LOOPBACK}:{port}", f"/{name}"),
        ]
    issued = Authority(folder).issue("shop", dns=("localhost",))
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.load_cert_chain(issued.cert_file, issued.key_file)
    secure = stack.enter_context(Instance("localhost", tls))
    site.add("proxy-secure", secure, host="localhost", metadata={"scheme": "https"})
    one, two = reserved_port(), reserved_port()
    port = run(
        f"--http={one}={name}",
        f"--http={two}=proxy-secure",
        f"--instance-ca-file={issued.ca_file}",
    )
    return [
        Way("proxy", instance, port, f"{LOOPBACK}:{port}", f"/{name}"),
        Way("proxy-port", instance, one, f"{LOOPBACK}:{one}"),
        Way("proxy-port-https", secure, two, f"{LOOPBACK}:{two}"),
    ]


@pytest.fixture(scope="module")
def way_named(tmp_path_factory):
    ways = {}

    def named(name):
        if name not in ways:
            program = name.partition("-")[0]
            started = start(site, stack, program, tmp_path_factory.mktemp(program))
            ways.update({way.name: way for way in started})
        return ways[name]

    with proxied_site(tmp_path_factory.mktemp("table")) as site, ExitStack() as stack:
        yield named


@pytest.fixture(
    params=[
        *(pytest.param(one, marks=pytest.mark.gate) for one in IN_THE_GATE),
        *BEFORE_RELEASE,
    ]
)
def way(request, way_named):
    return way_named(request.param)


@pytest.fixture(scope="module")
def direct_results():
    with Instance() as instance:
        return {
            (subject, name): direct(instance).play(*row)
            for subject, rows in TABLE.items()
            for name, row in rows.items()
        }


@pytest.mark.parametrize("subject", TABLE)
def test_results_differ_only_as_the_manual_says(way, direct_results, subject):
    wrong = []
    for name, row in TABLE[subject].items():
        assert direct_results[subject, name]["tries"] == 1
        wanted = expected(way, f"{subject}: {name}", direct_results[subject, name])
        try:
            got = way.play(*row)
        except (AssertionError, EOFError, OSError) as error:
            wrong.append(f"{name}: {error!r}")
            continue
        # The headers and text of a refusal are the refusing program's own.
        facts = wanted if wanted.get("<body") is ANY else wanted | got
        unequal = [one for one in facts if wanted.get(one) != got.get(one)]
        wrong += [
            f"{name}: {one} is {got.get(one)!r}, not {wanted.get(one)!r}"
            for one in (["<status"] if "<status" in unequal else unequal)
        ]

    assert not wrong, "\n".join(wrong)


# In these exchanges, each side waits for the other. So nothing may be held back.

FRAMINGS = pytest.mark.parametrize("framing", [CHUNKED, "Content-Length: 3"])


def pass_piece(sender, receiver, framing, piece):
    framed = chunks(piece, end="") if framing == CHUNKED else piece
    sender.send(framed)
    assert receiver.read(len(framed)) == framed


def pass_head(server, caller, status, *headers):
    server.send(response(status, *headers, body=None))
    words, arrived = caller.head()
    assert words[1] == status[:3]
    return arrived


def expect_end(peer):
    with suppress(ConnectionResetError):
        assert peer.read() == ""


@FRAMINGS
@pytest.mark.parametrize("kind", ["text/event-stream", "application/x-ndjson"])
def test_stream_passes_at_once_until_the_caller_hangs_up(way, framing, kind):
    with way.dialogue("GET") as (caller, server, _):
        pass_head(server, caller, "200 OK", f"Content-Type: {kind}", framing)
        for piece in "ab":
            pass_piece(server, caller, framing, piece)
        caller.close()
        expect_end(server)


def test_pieces_pass_at_once_in_both_directions(way):
    with way.dialogue("POST", CHUNKED) as (caller, server, _):
        pass_head(server, caller, "200 OK", CHUNKED, CLOSE)
        for piece in ("a", "b", ""):
            pass_piece(caller, server, CHUNKED, piece)
            pass_piece(server, caller, CHUNKED, piece)


def test_hang_up_ends_a_long_poll(way):
    with way.dialogue("GET") as (caller, server, _):
        caller.close()
        expect_end(server)


@FRAMINGS
def test_broken_response_never_looks_complete(way, framing):
    with way.dialogue("GET") as (caller, server, _):
        pass_head(server, caller, "200 OK", framing)
        pass_piece(server, caller, framing, "a")
        server.close()
        expect_end(caller)


@pytest.mark.parametrize("framing", [CHUNKED, "Content-Length: 100000"])
def test_broken_upload_never_looks_complete(way, framing):
    with way.dialogue("PUT", framing) as (caller, server, _):
        pass_piece(caller, server, framing, "a")
        caller.close()
        expect_end(server)


def test_refusal_arrives_before_the_upload_ends(way):
    with way.dialogue("PUT", "Content-Length: 100000") as (caller, server, _):
        pass_piece(caller, server, "", "a")
        server.send(response("413 Too Large", CLOSE, body="no"))
        got = caller.response()
    assert (got["status"], got["body"]) == (413, "no")


@pytest.mark.parametrize("more", [(), offer("h2c")], ids=["plain", "h2c"])
@pytest.mark.parametrize("size", [10, 100_000])
def test_caller_may_wait_for_100_continue(way, size, more):
    headers = ("Expect: 100-continue", f"Content-Length: {size}", *more)
    with way.connect() as caller:
        caller.send(way.addressed(request("PUT /", *headers)))
        assert caller.head()[0][1] == "100"
        caller.send(NOISE[:size])
        assert caller.response()["body"] == "ok"
    assert way.instance.requests[-1]["body"] == NOISE[:size]


def test_messages_may_arrive_byte_by_byte(way):
    def drip(peer, text):
        for byte in text:
            peer.send(byte)
            time.sleep(0.001)

    headers = ("Content-Type: a/b", "Content-Type: a/b", CHUNKED, *offer("TLS/1.2"))
    with way.connect() as caller:
        drip(caller, way.addressed(request("PUT /", *headers, body=chunks("ab", "c"))))
        assert caller.response()["status"] == 200
    assert way.instance.requests[-1]["body"] == "abc"
    with way.dialogue("GET") as (caller, server, _):
        drip(server, response("103 Early Hints", body=None))
        drip(server, response("200 OK", CHUNKED, CLOSE, body=chunks("ab", "c")))
        assert caller.response()["body"] == "abc"


def test_pipelined_requests_keep_their_order(way):
    way.instance.responses = [response(body=one) for one in "abc"]
    with way.connect() as caller:
        caller.send(
            "".join(way.addressed(request("POST /", body=one)) for one in "abc")
        )
        assert [caller.response()["body"] for _ in "abc"] == [*"abc"]
    assert [one["body"] for one in way.instance.requests[-3:]] == [*"abc"]


@pytest.mark.parametrize("closer", ["caller", "instance"])
@pytest.mark.parametrize(
    "upgrade",
    [offer("websocket"), ("Connection: keep-alive, upgrade", "Upgrade: WebSocket")],
    ids=["usual", "other-spelling"],
)
def test_websocket_passes_from_its_first_byte_to_its_last(way, upgrade, closer):
    chat, origin = "Sec-WebSocket-Protocol: chat", "Origin: http://{host}"
    with way.dialogue("GET", *upgrade, chat, origin) as (caller, server, asked):
        scheme = "https" if way.instance.tls else "http"
        assert asked["origin"] == f"{scheme}://{asked['host']}"
        server.send(
            response("101 Switching Protocols", *upgrade, chat, body=None) + "first"
        )
        words, answered = caller.head()
        assert (words[1], caller.read(5)) == ("101", "first")
        for headers in (asked, answered):
            assert headers["upgrade"].lower() == "websocket"
            assert "upgrade" in headers["connection"].lower()
            assert headers["sec-websocket-protocol"] == "chat"
        one, other = (caller, server) if closer == "caller" else (server, caller)
        pass_piece(other, one, "", NOISE[:10_000])
        one.send("last")
        one.close()
        assert other.read() == "last"


@pytest.mark.parametrize("name", ["envoy", "gateway", "gateway-strip"])
def test_caller_may_speak_http2(way_named, name):
    way = way_named(name)
    way.instance.responses = [response("200 OK", CHUNKED, body=chunks(NOISE))]
    curl = ["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", "-T", "-"]
    curl += [f"-H{one}" for one in (f"Host: {way.host}", "Cookie: a=1", "Cookie: b=2")]
    url, body = f"http://{LOOPBACK}:{way.port}{way.prefix}/a?b", NOISE.encode("latin-1")

    got = subprocess.check_output([*curl, url], input=body, timeout=TIMEOUT_S)

    seen = way.instance.requests[-1]
    assert (seen["target"], seen["cookie"]) == ("/a?b", "a=1; b=2")
    assert (seen["body"] == NOISE, got == body) == (True, True)
