"""5,000 pods from a real API server into the registry: `sync-kubernetes`."""

import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from bench.launchers.api_server import api_server
from bench.launchers.http import ask
from bench.launchers.namespace import Namespace
from bench.launchers.programs import is_installed
from bench.launchers.sync import sync_process
from bench.launchers.waiting import wait_until
from bench.load.meter import peak_rss_mb
from bench.peers.ours import starting
from bench.runs.results import Figure, Outcome, cost, figure, ratio
from bench.scenarios.stage import Stage

NAME = "sync-kubernetes"
WORKLOAD = (
    "A real API server and its controller have 5,000 pods behind 50 Services. A sync "
    "copies them to three replicas. Then single pods terminate, and single instances "
    "register for a Service that is filled from the registry."
)
PODS_EACH = 100
FIRST_COPY_S, MEMORY_MB, CHANGE_MS = 30.0, 200.0, 1000.0
DEADLINE_S = 300.0
# So that each change finds the sync and the controller at rest.
BETWEEN_S = 0.3


def run(stage: Stage) -> Outcome:
    """Make the pods, start the sync, and time changes in both directions."""
    if not is_installed("conda"):
        return Outcome(NAME, WORKLOAD, absent=("Kubernetes: `make install-clients`",))
    services = 1 if stage.quick else 50
    pods = services * PODS_EACH
    with api_server(stage.folder) as api, starting(stage.folder / "ours") as cluster:
        stage.tell(f"creating {pods:,} pods")
        shop = Namespace(api, "shop")
        _fill(shop, services)
        cluster.wait_ready()
        url = cluster.others(cluster.leader())[0].url
        words = (*shop.arguments(cluster.urls), "--write-slices=shop")
        stage.tell("syncing")
        began_s = time.monotonic()
        with sync_process(*words, log=stage.folder / "sync.log") as sync:
            wait_until(
                lambda: ask(url, "/health")["healthy_services"] == pods,
                "all copies",
                deadline_s=DEADLINE_S,
            )
            first_s = time.monotonic() - began_s
            with _slice_events(shop) as events:
                figures = _end_pods(shop, url, events, services)
                figures.append(_register(url, events, services))
            peak_mb = peak_rss_mb(sync.process.pid)
    first = cost(f"first copy of {pods:,} pods", first_s, "s", FIRST_COPY_S)
    memory = cost("peak memory of the sync", peak_mb, "MB", MEMORY_MB)
    return Outcome(NAME, WORKLOAD, figures=(first, memory, *figures))


def _fill(shop: Namespace, services: int) -> None:
    def make(number: int) -> None:
        shop.service(f"web-{number}")
        for pod in range(1, PODS_EACH + 1):
            shop.start_pod(f"web-{number}", f"198.18.{number}.{pod}")

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(make, range(services)))
    shop.allow("discovery.k8s.io", "endpointslices", "create", "update", "delete")
    shop.service("vm", {}, {"service-registry/from": "vm"}, selector=None)
    shop.api.start_controllers()
    pods = services * PODS_EACH
    wait_until(lambda: len(shop.endpoints()) == pods, "slices", deadline_s=DEADLINE_S)


@contextmanager
def _slice_events(shop: Namespace) -> Iterator[Iterator[str]]:
    """Yield the Service of each slice that changes, as kube-proxy would hear of it."""
    http, path = shop.api.http, shop.slices_path
    version = http.get(path).json()["metadata"]["resourceVersion"]
    with http.stream("GET", f"{path}?watch=true&resourceVersion={version}") as reply:
        slices = (json.loads(line)["object"] for line in reply.iter_lines())
        yield (
            one["metadata"]["labels"]["kubernetes.io/service-name"] for one in slices
        )


def _end_pods(
    shop: Namespace, url: str, events: Iterator[str], services: int
) -> list[Figure]:
    watched_ms, listed_ms = [], []
    for number in range(services):
        time.sleep(BETWEEN_S)
        name = f"web-{number}"
        index = ask(url, f"/services/{name}").index
        began_s = time.monotonic()
        shop.delete_pod(f"198.18.{number}.1")
        next(one for one in events if one == name)
        watched_ms.append((time.monotonic() - began_s) * 1e3)
        reply = ask(url, f"/services/{name}?index={index}")
        listed_ms.append((time.monotonic() - began_s) * 1e3)
        if len(reply["instances"]) != PODS_EACH - 1:
            raise RuntimeError(f"the list of {name} is wrong")
    return [
        _delay("from a pod's deletion to the list", listed_ms),
        ratio("the same / to a watch of slices", listed_ms, watched_ms, better="lower"),
    ]


def _register(url: str, events: Iterator[str], count: int) -> Figure:
    taken_ms = []
    for number in range(1, count + 1):
        time.sleep(BETWEEN_S)
        body = {"name": "vm", "host": f"192.0.2.{number}", "port": 80, "ttl_seconds": 0}
        began_s = time.monotonic()
        ask(url, "/register", method="POST", body=body)
        next(one for one in events if one == "vm")
        taken_ms.append((time.monotonic() - began_s) * 1e3)
    return _delay("from a registration to the slice", taken_ms)


def _delay(name: str, taken_ms: list[float]) -> Figure:
    return figure(name, taken_ms, "ms", floor=CHANGE_MS, better="lower")
