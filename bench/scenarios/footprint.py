"""The memory of what runs or waits beside every instance: `footprint`."""

import re
import sys
import time
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from bench.load.meter import children
from bench.load.sockets import ask, connect, receive
from bench.peers import proxies
from bench.peers.clients import NativeClient
from bench.peers.ours import login, secured
from bench.peers.peer import Peer, Setting
from bench.peers.processes import READY_S, ports, process
from bench.runs.results import Outcome, cost
from bench.scenarios.sides import ALL_CORES, setting
from bench.scenarios.stage import Stage

NAME = "footprint"
WORKLOAD = (
    "`registry run --proxy` keeps a program registered at three replicas, with a token "
    "and TLS; both of its processes count, and the program does not. Then 3,000 "
    "clients connect to one replica, read once, and stay. Memory is `Pss_Anon`."
)
RUN_MB, CONNECTION_KB = 50.0, 35.0
FIRST_CONNECTIONS, CONNECTIONS = 200, 3_000
SETTLE_S = 3.0
SERVICE = "idle"


def run(stage: Stage) -> Outcome:
    """Measure an idle sidecar, and then idle connections."""
    shared = setting(stage, ALL_CORES)
    with secured(shared, names="*") as cluster:
        stage.tell("registry run --proxy")
        run_mb = _run_bytes(shared, cluster) / 1e6
        stage.tell("idle connections")
        count = FIRST_CONNECTIONS if stage.quick else CONNECTIONS
        each_kb = _connections_bytes(cluster, count) / count / 1e3
    figures = (
        cost("registry run --proxy, idle", run_mb, "MB", RUN_MB),
        cost("an idle TLS connection", each_kb, "kB", CONNECTION_KB),
    )
    return Outcome(NAME, WORKLOAD, figures=figures)


def _run_bytes(shared: Setting, cluster: Peer) -> int:
    folder = shared.own_folder("run")
    variables = login(shared, cluster) | {"XDG_CACHE_HOME": str(folder.absolute())}
    read = NativeClient(cluster.token).request("GET", "/services")
    with ports(1) as (port,):
        program = [sys.executable, "-m", "http.server", "-b", LOOPBACK, str(port)]
        command = [*proxies.REGISTRY, "run", "--name", SERVICE, "--port", str(port)]
        command += ["--host", LOOPBACK, "--proxy", "--", *program]
        with process("run", command, folder, shared.cores, variables) as pid:
            wait_until(
                lambda: SERVICE.encode() in ask(cluster.urls[0], read),
                "the program's registration",
                deadline_s=READY_S,
            )
            time.sleep(SETTLE_S)
            return _anonymous_bytes([pid, *filter(_is_proxy, children(pid))])


def _is_proxy(pid: int) -> bool:
    return b"\0registry\0" in Path(f"/proc/{pid}/cmdline").read_bytes()


def _connections_bytes(cluster: Peer, count: int) -> int:
    """The first connections do not count, as they fill caches."""
    replica = cluster.servers[0]
    read = NativeClient(cluster.token).request("GET", "/services")
    with ExitStack() as stack:

        def used_after(clients: range) -> int:
            for client in clients:
                own = stack.enter_context(connect(replica.url, client=client))
                own.sendall(read)
                receive(own)
            return _anonymous_bytes(replica.pids)

        before = used_after(range(FIRST_CONNECTIONS))
        return used_after(range(FIRST_CONNECTIONS, FIRST_CONNECTIONS + count)) - before


def _anonymous_bytes(pids: Iterable[int]) -> int:
    texts = (Path(f"/proc/{pid}/smaps_rollup").read_text() for pid in pids)
    return 1024 * sum(int(re.findall(r"Pss_Anon:\s*(\d+)", one)[0]) for one in texts)
