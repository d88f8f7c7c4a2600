"""A service under the library goes through all troubles without a line of its own.

One service, with one id from the first test to the last, and a reader that watches it.
"""

import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass

import pytest

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.http import ask
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until
from registry.client import BlockingView, Registry
from tests.programs.chaos.beds.relay import Relays
from tests.support.processes.background import Background
from tests.support.processes.duties import listed

pytestmark = [pytest.mark.e2e, pytest.mark.realtime]

TTL_S = 2.0
SERVICE = """
import sys
from registry.client import Registry
with Registry(sys.argv[1]) as registry:
    with registry.registered("billing", port=80, ttl_s=float(sys.argv[2])) as me:
        print(me.service_id, flush=True)
        sys.stdin.read()
"""
Tell = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Scene:
    """A cluster, a service that reaches it over relays, and a reader that does not."""

    replicas: ProcessCluster
    relays: Relays
    service: subprocess.Popen[str]
    service_id: str
    view: BlockingView

    def wait_listed(self, tell: Tell, trouble: str) -> None:
        """Wait until every replica and the reader have it; tell how long that took."""
        began_s = time.monotonic()
        wait_until(self._is_listed, f"{self.service_id} in all lists after {trouble}")
        tell(f"{trouble}: listed again after {time.monotonic() - began_s:.2f} s")

    def _is_listed(self) -> bool:
        expected = {self.service_id}
        return {i.service_id for i in self.view.instances} == expected and all(
            listed(url, "billing") == expected for url in self.replicas.urls
        )


class Reader(Background):
    """Looks at the view all the while."""

    def __init__(self, view: BlockingView) -> None:
        super().__init__("reader")
        self.looks = self.empty = 0
        self._view = view

    def run(self) -> None:
        """See Background."""
        while not self.is_over:
            self.looks += 1
            self.empty += not self._view.instances
            self.pause(0.002)


@pytest.fixture(scope="module")
def shared_scene(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Scene]:
    """Set it up once."""
    with process_cluster(tmp_path_factory.mktemp("survives")) as replicas:
        ports = {r.node_id: int(r.url.rpartition(":")[2]) for r in replicas}
        with Relays({"service": 1, **ports}) as relays:
            urls = [f"127.0.0.1:{relays.port('service', id)}" for id in ports]
            service = subprocess.Popen(
                [sys.executable, "-c", SERVICE, ",".join(urls), str(TTL_S)],
                cwd=TOP,
                # The relays are its whole network: it must not find a way around them.
                env=environment({"SERVICE_REGISTRY_LEARN_REPLICAS": "false"}),
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
            with service, Registry(replicas.urls) as registry:
                try:
                    assert service.stdout is not None
                    service_id = service.stdout.readline().strip()
                    view = registry.watch("billing")
                    yield Scene(replicas, relays, service, service_id, view)
                finally:
                    service.kill()


@pytest.fixture
def scene(shared_scene: Scene) -> Scene:
    """Begin with a fresh lease.

    The relays run in this process, which can stall for over a TTL between two tests.
    """
    url = shared_scene.replicas.leader().url

    def heartbeats() -> set[str]:
        instances = ask(url, "/services/billing")["instances"]
        return {one["last_heartbeat"] for one in instances}

    before = heartbeats()
    wait_until(lambda: heartbeats() - before, "a new heartbeat")
    shared_scene.wait_listed(lambda _: None, "the last test")
    return shared_scene


def test_service_stays_listed_when_replicas_are_killed_or_restarted(
    scene: Scene, tell: Tell
) -> None:
    replicas = scene.replicas
    with Reader(scene.view) as reader:
        leader = replicas.leader()
        leader.kill()
        scene.wait_listed(tell, "the leader's death")
        for replica in replicas.others(leader):
            replica.kill()
        replicas.start()
        scene.wait_listed(tell, "the death of all replicas")
        for replica in replicas:
            replica.send(signal.SIGTERM)
            assert replica.wait() == 0
            replicas.start()
        scene.wait_listed(tell, "a rolling restart")

    assert reader.looks > 100
    assert reader.empty == 0


def test_service_is_listed_soon_after_a_network_cut_or_a_pause(
    scene: Scene, tell: Tell
) -> None:
    for replica in scene.replicas:
        scene.relays.cut("service", replica.node_id)
        scene.relays.cut(replica.node_id, "service")
    wait_until(lambda: not scene.view.instances, "the end of its lease")
    time.sleep(TTL_S)  # Two TTLs in all: its connections must have given up, too.
    scene.relays.heal()
    scene.wait_listed(tell, "a cut of two TTLs")

    scene.service.send_signal(signal.SIGSTOP)
    wait_until(lambda: not scene.view.instances, "the end of its lease")
    scene.service.send_signal(signal.SIGCONT)
    scene.wait_listed(tell, "its own SIGSTOP")


def test_service_is_listed_again_after_the_loss_of_all_disks(
    scene: Scene, tell: Tell
) -> None:
    replicas = scene.replicas
    with Reader(scene.view) as reader:
        for replica in replicas:
            replica.kill()
        for replica in replicas:
            shutil.rmtree(replica.settings["SERVICE_REGISTRY_DATA_DIR"])
        replicas.start()
        scene.wait_listed(tell, "the loss of all disks")

    assert reader.empty == 0
