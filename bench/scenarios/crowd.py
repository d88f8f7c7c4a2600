"""All servers restart under a crowd: how soon every client is back, beside Consul."""

import os
import signal
import ssl
import struct
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from threading import Event
from typing import NamedTuple
from urllib.parse import urlsplit

import orjson
from envoy.service.discovery.v3.discovery_pb2 import DiscoveryRequest

from bench.launchers.cpu_limit import cpu_limit
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from bench.load.answers import body_of
from bench.load.crowd import Kind, build, crowd
from bench.load.sockets import ask_all, try_ask
from bench.load.stream import request
from bench.peers import consul
from bench.peers.clients import ConsulClient, NativeClient
from bench.peers.ours import starting, tokens_file
from bench.peers.peer import NotHere, Setting
from bench.peers.processes import certificate, ports, process, program
from bench.runs.results import Figure, Outcome, figure
from bench.scenarios.filling import host
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "crowd"
WORKLOAD = (
    "Three servers with tokens and TLS are killed, and started again. Each client has "
    "its own address and connection, and renews a lease of 15 s every 5 s (at Consul, "
    "a session) or follows a stream. It gives up after its patience, and tries the "
    "next server a second later. A probe asks each server as Kubernetes does. Measured "
    "is the time from the start until all clients are served again."
)
TTL_S, EVERY_S = 15, 5.0
PATIENT_S = 60.0
GIVE_UP_S = 150.0
SERVICES = 100
# The chart's readiness probe, and how many failures in a row make a pod unready.
PROBE_EVERY_S, PROBE_TIMEOUT_S, PROBE_FAILURES = 3.0, 2.0, 2


class Row(NamedTuple):
    """A crowd. ``cores`` is each server's limit; 0: all share the machine."""

    clients: int
    cores: float
    # Besides PATIENT_S, with which they are compared.
    patiences_s: tuple[float, ...] = (2.0,)
    kind: Kind = "request"
    has_tls: bool = True

    def __str__(self) -> str:
        who = {"request": "clients", "stream": "watchers", "grpc": "Envoys"}[self.kind]
        where = f"{self.cores:g} cores each" if self.cores else "shared cores"
        return (
            f"{self.clients:,} {who}{'' if self.has_tls else ' without TLS'}, {where}"
        )


ROWS = (
    Row(1_000, 0.1, (5.0, 2.0)),
    Row(10_000, 0),
    Row(1_000, 0.1, has_tls=False),
    Row(1_000, 0.1, kind="stream"),
    Row(1_000, 0.1, (1.0,), kind="grpc"),
)
QUICK_ROWS = (Row(50, 0),)


class Servers(NamedTuple):
    """A running cluster, and what its crowd sends."""

    urls: Sequence[str]
    requests: Sequence[bytes]
    probed: Sequence[str]
    kill: Callable[[], object]
    # Returns the new pids.
    start: Callable[[], Sequence[int]]
    # The leases that it has ended since then, and no client was told of.
    expired: Callable[[], int]


class Found(NamedTuple):
    """What one restart showed. ``back_s`` is GIVE_UP_S if some never came back."""

    back_s: float
    expired: int
    # How often a server failed so many probes in a row, after it had passed one.
    unready: int


Opening = Callable[[Setting, Row, ExitStack], Servers]


def run(stage: Stage) -> Outcome:
    """Measure each row with each patience."""
    figures: list[Figure] = []
    absent: list[str] = []
    for row in QUICK_ROWS if stage.quick else ROWS:
        sides: dict[str, Opening] = {"": _ours}
        if row.kind == "request" and row.has_tls:
            sides["Consul: "] = _consul
        for side, opening in sides.items():
            try:
                figures += _compare(stage, row, side, opening)
            except (NotHere, PermissionError) as error:
                absent.append(f"{side}{row}: {error}")
    return Outcome(NAME, WORKLOAD, (), tuple(figures), tuple(absent))


def _compare(stage: Stage, row: Row, side: str, opening: Opening) -> Iterator[Figure]:
    found: dict[float, Found] = {}
    for patience_s in (PATIENT_S, *row.patiences_s):
        what = f"{side}{row}, patience {patience_s:g} s"
        own = found[patience_s] = measure(stage, row, patience_s, opening, what)
        none, ratio = (None, None) if side else (0.0, 1.5)
        yield figure(f"{what}: all back after", [own.back_s], "s", better="lower")
        if patience_s != PATIENT_S:
            times = [own.back_s / found[PATIENT_S].back_s]
            name = f"the same, against {PATIENT_S:g} s of patience"
            yield figure(name, times, "x", floor=ratio, better="lower")
        if row.kind == "request":
            yield figure(
                "leases expired", [own.expired], "", floor=none, better="lower"
            )
        yield figure("servers unready", [own.unready], "", floor=none, better="lower")


def measure(
    stage: Stage, row: Row, patience_s: float, opening: Opening, what: str
) -> Found:
    """Restart new servers under a crowd."""
    folder = stage.folder / str(time.monotonic_ns())
    folder.mkdir()
    own = setting(stage, ALL_CORES)
    built = build(program(own, "go"), folder)
    with ExitStack() as stack:
        limits = [
            stack.enter_context(cpu_limit(row.cores))
            for _ in range(3 * bool(row.cores))
        ]
        servers = opening(Setting(folder, own.cores, own.named), row, stack)
        # No crowd is served before the kill: it would have to be as large as after it.
        servers.kill()
        clients = stack.enter_context(
            crowd(
                built,
                servers.urls,
                servers.requests,
                kind=row.kind,
                patience_s=patience_s,
                every_s=EVERY_S,
            )
        )
        for limit, pid in zip(limits, servers.start(), strict=False):
            limit(pid)
        pool, is_over = stack.enter_context(ThreadPoolExecutor()), Event()
        stack.callback(is_over.set)
        probes = [pool.submit(_probe, url, is_over) for url in servers.probed]
        began_s, back_s, told_s = time.monotonic(), 0.0, 0.0
        while (counts := clients.counts()).served < row.clients and back_s < GIVE_UP_S:
            time.sleep(0.25)
            back_s = time.monotonic() - began_s
            if back_s >= told_s + EVERY_S:
                told_s = back_s
                stage.tell(f"{what}: {counts.served:,} after {back_s:.0f} s")
        is_over.set()
        unready = sum(probe.result() for probe in probes)
        return Found(back_s, counts.not_found + servers.expired(), unready)


def _probe(url: str, is_over: Event) -> int:
    parts, failures, unready, was_ready = urlsplit(url), 0, 0, False
    tls = ssl._create_unverified_context()
    while not is_over.wait(PROBE_EVERY_S):
        began_s = time.monotonic()
        connection = (
            HTTPSConnection(parts.netloc, timeout=PROBE_TIMEOUT_S, context=tls)
            if parts.scheme == "https"
            else HTTPConnection(parts.netloc, timeout=PROBE_TIMEOUT_S)
        )
        try:
            connection.request("GET", parts.path, headers={"Connection": "close"})
            is_ready = connection.getresponse().status == 200
        except OSError, HTTPException:
            is_ready = False
        connection.close()
        is_ready = is_ready and time.monotonic() - began_s < PROBE_TIMEOUT_S
        was_ready, failures = was_ready or is_ready, 0 if is_ready else failures + 1
        unready += was_ready and failures == PROBE_FAILURES
    return unready


def _ours(own: Setting, row: Row, stack: ExitStack) -> Servers:
    settings, token = tokens_file(own.folder, "*")
    scheme = "https" if row.has_tls else "http"
    if row.has_tls:
        files = certificate(own.folder)
        settings["SERVICE_REGISTRY_TLS_CERT_FILE"] = str(files.cert_file)
        settings["SERVICE_REGISTRY_TLS_KEY_FILE"] = str(files.key_file)
    settings["SERVICE_REGISTRY_LOG_LEVEL"] = "info"
    xds = stack.enter_context(ports(3 * (row.kind == "grpc")))
    cluster = stack.enter_context(
        starting(own.folder / "ours", settings=settings, xds_ports=xds)
    )
    urls = [one.url.replace("http:", f"{scheme}:") for one in cluster]
    wait_until(
        lambda: all(try_ask(url, request("GET", "/ready?leader=1")) for url in urls),
        "ready replicas",
        deadline_s=GIVE_UP_S,
    )
    client = NativeClient(token, TTL_S if row.kind == "request" else 3_600)
    names = [f"shop-{n % SERVICES}" for n in range(row.clients)]
    registrations = [client.register(name, host(n)) for n, name in enumerate(names)]
    answers = ask_all(urls, registrations, at_once=256)
    requests = [client.heartbeat("", "", answer) for answer in answers]
    if row.kind == "stream":
        requests = [client.request("GET", f"/events?service={n}") for n in names]
    elif row.kind == "grpc":
        requests = [_xds_stream(token, name) for name in names]

    def start() -> list[int]:
        for replica in cluster:
            replica.start()
        return [replica.pid for replica in cluster]

    def expired() -> int:
        lines = (one for r in cluster for one in r.logged("Lease expired"))
        return sum(1 for _ in lines)

    # On a slow machine, some have expired while the others registered.
    before = expired()

    return Servers(
        [f"{scheme}://{LOOPBACK}:{port}" for port in xds] or urls,
        requests,
        [f"{url}/ready" for url in urls],
        lambda: [replica.kill() for replica in cluster],
        start,
        lambda: expired() - before,
    )


def _xds_stream(token: str, name: str) -> bytes:
    """Return the bytes with which an Envoy asks for the endpoints of a service."""
    service = "envoy.service.discovery.v3.AggregatedDiscoveryService"
    headers = {
        ":method": "POST",
        ":scheme": "https",
        ":path": f"/{service}/StreamAggregatedResources",
        ":authority": "localhost",
        "content-type": "application/grpc",
        "te": "trailers",
        "authorization": f"Bearer {token}",
    }
    # HPACK's literals, each shorter than 127 bytes.
    block = "".join(f"\0{len(k):c}{k}{len(v):c}{v}" for k, v in headers.items())
    kind = "type.googleapis.com/envoy.config.endpoint.v3.ClusterLoadAssignment"
    asked = DiscoveryRequest(type_url=kind, resource_names=[name])
    asked.node.id = "crowd"
    message = asked.SerializeToString()
    # SETTINGS, HEADERS and DATA, each with its flags and its stream.
    frames = (
        (4, 0, 0, b""),
        (1, 4, 1, block.encode()),
        (0, 0, 1, struct.pack(">BI", 0, len(message)) + message),
    )
    return b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"".join(
        len(body).to_bytes(3) + struct.pack(">BBI", *head) + body
        for *head, body in frames
    )


def _consul(own: Setting, row: Row, stack: ExitStack) -> Servers:
    peer = stack.enter_context(consul.cluster(own, is_secured=True))
    client = ConsulClient(peer.token)
    terms = {"TTL": f"{TTL_S}s", "Checks": []}
    create = client.request("PUT", "/v1/session/create", terms)
    answers = ask_all(peer.urls, [create] * row.clients, at_once=256)
    ids = [orjson.loads(body_of(answer))["ID"] for answer in answers]

    def start() -> list[int]:
        binary, pids = program(own, consul.NAME, on_path=consul.PROGRAM), []
        for file in sorted(own.folder.glob("consul-https/n*/consul.json")):
            command = [binary, "agent", f"-config-file={file}"]
            pids.append(
                stack.enter_context(process("", command, file.parent, own.cores))
            )
        return pids

    return Servers(
        peer.urls,
        [client.request("PUT", f"/v1/session/renew/{one}") for one in ids],
        [f"{url}/v1/status/leader" for url in peer.urls],
        lambda: [os.kill(pid, signal.SIGKILL) for pid in peer.pids],
        start,
        lambda: 0,
    )
