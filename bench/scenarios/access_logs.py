"""What Envoy's reports cost a replica: `access-logs`."""

import os
import random
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

import grpc

from bench.fakes.access_logs import METHOD, entry, message
from bench.launchers.certificates import Authority
from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, login_of, metric
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.replica import ReplicaProcess
from bench.load.meter import cpu_s
from bench.runs.results import Outcome, figure
from bench.scenarios.filling import host
from bench.scenarios.stage import Stage
from registry.http.access import token_file
from registry.http.access.grants import Permission

NAME = "access-logs"
WORKLOAD = (
    "one replica of three, with tokens and TLS, gets the access log of 10,000 calls/s "
    "to 100 instances in two versions, in 20 messages a second; 1 % of the calls "
    "fail, and 4 % get 404"
)
CALLS_PER_S, MESSAGES_PER_S, INSTANCES = 10_000, 20, 100
SHARE_FLOOR = 20.0
TAKEN = 'registry_xds_log_entries_total{result="taken"}'
STATUSES = [500] + [404] * 4 + [200] * 95


def run(stage: Stage) -> Outcome:
    """Measure all CPU time of the replica, for calls without and with keys."""
    shares: dict[str, list[float]] = {"without keys": [], "with keys": []}
    count = round(stage.size.seconds * MESSAGES_PER_S)
    sent = {side: _messages(count, has_keys=side == "with keys") for side in shares}
    with _replica(stage.folder) as (replica, channel):
        url, pids = replica.url, [replica.pid]
        login = [("authorization", login_of(url)["Authorization"])]
        for number in range(INSTANCES):
            where = {"name": "shop", "host": host(number), "port": 80}
            body = where | {"version": f"v{number % 2}", "ttl_seconds": 0}
            assert ask(url, "/register", method="POST", body=body).status < 300
        for side, found in [*shares.items()] * stage.size.turns:
            taken, before_s = metric(url, TAKEN), cpu_s(pids)
            channel.stream_unary(METHOD)(_paced(sent[side]), metadata=login)
            used_s, calls = cpu_s(pids) - before_s, metric(url, TAKEN) - taken
            found.append(100 * used_s * CALLS_PER_S / calls)
            stage.tell(f"{side}: {found[-1]:.1f} % of a core")
    figures = tuple(
        figure(f"{side}: of a core", found, "%", floor=SHARE_FLOOR, better="lower")
        for side, found in shares.items()
    )
    return Outcome(scenario=NAME, workload=WORKLOAD, samples=(), figures=figures)


@contextmanager
def _replica(folder: Path) -> Iterator[tuple[ReplicaProcess, grpc.Channel]]:
    """Run three replicas; yield one of them, and a channel to its xDS port."""
    tls = Authority(folder).issue("replica", dns=("localhost",))
    file, (token, digest) = folder / "tokens.toml", token_file.mint()
    rights = {
        right: ["*"]
        for right in (Permission.REGISTER, Permission.DISCOVER, Permission.REPORT)
    }
    file.write_text(token_file.entry("gateway", rights, admin=False) % digest)
    xds = {node_id: f"{LOOPBACK}:{reserved_port()}" for node_id in "abc"}

    def settings(node_id: str) -> dict[str, str]:
        return {
            "SERVICE_REGISTRY_XDS_BIND": xds[node_id],
            "SERVICE_REGISTRY_TOKENS_FILE": str(file),
            "SERVICE_REGISTRY_TLS_CERT_FILE": str(tls.cert_file),
            "SERVICE_REGISTRY_TLS_KEY_FILE": str(tls.key_file),
        }

    trust = grpc.ssl_channel_credentials(tls.ca_file.read_bytes())
    options = {
        "grpc.enable_http_proxy": 0,
        "grpc.ssl_target_name_override": "localhost",
    }
    with (
        patch.dict(os.environ, SSL_CERT_FILE=str(tls.ca_file)),
        process_cluster(folder, settings=settings, start=False) as cluster,
        grpc.secure_channel(xds["a"], trust, [*options.items()]) as channel,
    ):
        for replica in cluster:
            replica.url = replica.url.replace("http://", f"https://{token}@")
        cluster.start()
        yield cluster["a"], channel


def _messages(count: int, *, has_keys: bool) -> list[bytes]:
    draw, began_s = random.Random(1), int(time.time())
    return [
        message(
            entry(
                f"shop {host(draw.randrange(INSTANCES))}:80",
                draw.choice(STATUSES),
                f"user-{draw.random()}" if has_keys else "",
                start_time={"seconds": began_s + number // MESSAGES_PER_S},
            )
            for _ in range(CALLS_PER_S // MESSAGES_PER_S)
        )
        for number in range(count)
    ]


def _paced(messages: list[bytes]) -> Iterator[bytes]:
    began_s = time.monotonic()
    for number, sent in enumerate(messages, 1):
        yield sent
        time.sleep(max(0, began_s + number / MESSAGES_PER_S - time.monotonic()))
