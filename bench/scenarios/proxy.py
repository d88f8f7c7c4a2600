"""The CPU of `registry proxy` beside Envoy's and nginx's, and its memory: `proxy`."""

import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from io import BufferedIOBase
from itertools import repeat
from urllib.parse import urlsplit

from msgspec.structs import replace

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from bench.load import cores
from bench.load.meter import peak_rss_mb
from bench.load.sockets import ANSWER_S, ask, ask_all, try_ask
from bench.load.stream import TRACEPARENT
from bench.peers import proxies
from bench.peers.clients import NativeClient
from bench.peers.ours import login, secured
from bench.peers.peer import BODY, NotHere, Peer
from bench.peers.processes import READY_S, ports
from bench.peers.raw import raw
from bench.runs.results import Figure, Outcome, Sample, cost, figure
from bench.scenarios.ratios import NO_LIMITS, cpus, disturbances
from bench.scenarios.sides import OURS, Side, cpu, interleaved, pace, setting
from bench.scenarios.stage import Stage
from registry.http.access.grants import Permission

NAME = "proxy"
WORKLOAD = (
    "16 connections, and then one, get 1 kB from three instances through `registry "
    "proxy`, Envoy and nginx. The first two follow three replicas with a token and "
    "TLS, follow the policy `adaptive`, and report their calls. Then our proxy "
    "passes 1 GiB down and up, to a fast and a slow reader."
)
CPU_LIMITS = {"envoy": (None, 1.0), "nginx": NO_LIMITS}
MEMORY_MB = 60.0
SMALL, LARGE = "small", "large"
PERMISSIONS = (Permission.REPORT, Permission.POLICY)
POLICY_PATH, POLICY = f"/services/{SMALL}/policy", {"balancing": {"policy": "adaptive"}}
REQUEST = f"GET / HTTP/1.1\r\nHost: {SMALL}\r\n\r\n".encode()
TRACED = REQUEST.removesuffix(b"\r\n") + TRACEPARENT + b"\r\n"
# Our proxy has no short path for this method.
UNUSUAL = REQUEST.replace(b"GET", b"OPTIONS")
ANSWER = (
    b"HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: 1000\r\n\r\n"
    + b"x" * 1000
)
MIB = bytes(2**20)
# A slow reader pauses after each MiB, and so takes at most 50 MiB/s.
SLOW_PAUSE_S = 0.02


def run(stage: Stage) -> Outcome:
    """Start all proxies; measure their CPU, and then the memory of ours."""
    alone, beside_load = setting(stage), setting(stage, frozenset({cores.LOAD}))
    with ExitStack() as stack:
        xds_ports = stack.enter_context(ports(3))
        cluster = stack.enter_context(
            secured(
                beside_load,
                names="*",
                more_permissions=PERMISSIONS,
                xds_ports=xds_ports,
            )
        )
        instances = []
        for name in "abc":
            own = replace(beside_load, folder=stage.folder / name, answer=ANSWER)
            instances += stack.enter_context(raw(own)).urls
        register(cluster, SMALL, instances)
        policy = NativeClient(cluster.token).request("PUT", POLICY_PATH, POLICY)
        ask(cluster.urls[0], policy)
        register(cluster, LARGE, [stack.enter_context(_large_bodies())])

        variables = login(beside_load, cluster)
        mine = stack.enter_context(proxies.ours(alone, variables))
        servers, absent = {OURS: mine}, []
        for name, opening in (
            ("envoy", proxies.envoy(alone, variables, xds_ports)),
            ("nginx", proxies.nginx(alone, instances)),
        ):
            try:
                servers[name] = stack.enter_context(opening)
            except NotHere as error:
                absent.append(str(error))
        sides = [Side(n, (s.url,), s.pids, (REQUEST,)) for n, s in servers.items()]
        samples, figures = _compare_cpu(stage, sides)

        for pause_s in (0.0, SLOW_PAUSE_S):
            stage.tell(f"large bodies to a {'slow' if pause_s else 'fast'} reader")
            _pass_large_bodies(mine.url, 16 if stage.quick else 1024, pause_s)
        peak_mb = peak_rss_mb(mine.pids[0])
    figures.append(cost("peak memory of the proxy", peak_mb, "MB", MEMORY_MB))
    return Outcome(NAME, WORKLOAD, tuple(samples), tuple(figures), tuple(absent))


def register(cluster: Peer, service: str, urls: Sequence[str]) -> None:
    """List these instances."""
    client = NativeClient(cluster.token)
    for url in urls:
        body = BODY | {"name": service, "host": LOOPBACK, "port": urlsplit(url).port}
        ask(cluster.urls[0], client.request("POST", "/register", body))


def _compare_cpu(
    stage: Stage, sides: Sequence[Side]
) -> tuple[list[Sample], list[Figure]]:
    for side in sides:
        answers = partial(try_ask, side.urls[0], REQUEST)
        wait_until(answers, f"an answer through {side.name}", deadline_s=READY_S)
        ask_all(side.urls[0], [REQUEST] * stage.size.requests)  # Warms it up.
    samples, figures = [], []
    for connections, request, suffix in (
        (16, REQUEST, ", 16 connections"),
        (16, TRACED, ", a new traceparent"),
        (16, UNUSUAL, ", our normal path"),
        (1, REQUEST, ", one connection"),
    ):
        # A turn is as long as the interval of the library's reports.
        wanted = pace(stage, connections=connections, seconds=5.0)
        asking = [replace(side, requests=(request,)) for side in sides]
        turns = interleaved(stage, asking, wanted)
        samples += [replace(one, side=one.side + suffix) for one in turns.samples]
        for side in sides:
            name, used_us = f"{side.name}: CPU{suffix}", turns.values(side.name, cpu)
            figures.append(figure(name, used_us, "us", better="lower"))
        for other, target in CPU_LIMITS.items():
            limits = target if request is REQUEST else NO_LIMITS
            figures += cpus(turns, f"request{suffix}", OURS, other, limits)
        figures += disturbances(turns, suffix)
    return samples, figures


def _pass_large_bodies(proxy_url: str, size_mib: int, pause_s: float) -> None:
    """Upload a body, and download an answer of the same size."""
    headers = {"Content-Length": str(size_mib * len(MIB)), "Pause": str(pause_s)}
    with closing(HTTPConnection(urlsplit(proxy_url).netloc, timeout=ANSWER_S)) as proxy:
        proxy.request("POST", f"/{LARGE}/", repeat(MIB, size_mib), headers)
        _read(proxy.getresponse(), size_mib, pause_s)


def _read(body: BufferedIOBase, size_mib: int, pause_s: float) -> None:
    for _ in range(size_mib):
        if (piece := body.read(len(MIB))) != MIB:
            raise RuntimeError(f"a large body did not arrive whole: {piece[:200]!r}")
        time.sleep(pause_s)


class _LargeBodies(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        length = self.headers["Content-Length"]
        size_mib = int(length) // len(MIB)
        _read(self.rfile, size_mib, float(self.headers["Pause"]))
        self.send_response_only(200)
        self.send_header("Content-Length", length)
        self.end_headers()
        self.wfile.writelines(repeat(MIB, size_mib))


@contextmanager
def _large_bodies() -> Iterator[str]:
    with ThreadingHTTPServer((LOOPBACK, 0), _LargeBodies) as server:
        threading.Thread(target=server.serve_forever).start()
        try:
            yield f"http://{LOOPBACK}:{server.server_port}"
        finally:
            server.shutdown()
