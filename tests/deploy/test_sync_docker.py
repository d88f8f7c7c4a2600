"""`registry sync docker` between a real engine and a real replica.

Other tests share the engine, so each test looks only at services with its own names.
"""

import os
import select
import socket
import socketserver
import threading
from contextlib import closing, suppress

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, instances, try_ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.sync import sync_process
from bench.launchers.waiting import wait_until
from registry.sync.docker.engine import Address
from tests.programs.chaos.beds import container_engine as engine

pytestmark = pytest.mark.docker

# The base of our image, so nothing needs to be built.
IMAGE = "python:3.14-slim-bookworm"
# As the first process of a container, it ignores SIGTERM and SIGHUP.
SLEEP = "sleep 600"


class Relay(socketserver.ThreadingUnixStreamServer):
    """Stands in front of docker's socket, and can be cut."""

    is_cut = False
    # The sync opens more connections at once than the default of 5 lets wait.
    request_queue_size = socket.SOMAXCONN

    def finish_request(self, request, _):
        with suppress(OSError), socket.socket(socket.AF_UNIX) as docker:
            docker.connect(Address.of(os.environ).socket)
            other = {request: docker, docker: request}
            while not self.is_cut:
                for side in select.select(list(other), [], [], 0.05)[0]:
                    if not (data := side.recv(65_536)):
                        return
                    other[side].sendall(data)


class Bed:
    def __init__(self, client, relay, cluster, sync):
        self.client, self.relay, self.cluster, self.sync = client, relay, cluster, sync
        self.name = f"web-{os.urandom(4).hex()}"
        (self.url,) = cluster.urls

    def run(self, tag, command=SLEEP, labels=(), **options):
        ours = {"name": self.name, "port": "8000", "tags": tag, **dict(labels)}
        return self.client.containers.run(
            IMAGE,
            command,
            detach=True,
            labels=engine.labels(self.name)
            | {f"service-registry.{field}": text for field, text in ours.items()},
            **{"ports": {"8000/tcp": (LOOPBACK, None)}} | options,
        )

    def instances(self):
        found = instances(self.url, self.name, query="?status=all")
        return {one["tags"][0]: one for one in found}

    def expect(self, **texts):
        """Wait for exactly these instances: healthy, or with a text in the cause."""

        def fits():
            found = self.instances()
            return found.keys() == texts.keys() and all(
                found[tag]["status"] == "healthy"
                if text == "healthy"
                else found[tag]["status"] == "unhealthy" and text in found[tag]["cause"]
                for tag, text in texts.items()
            )

        wait_until(fits, str(texts))


@pytest.fixture
def bed(tmp_path, tmp_path_factory):
    at = tmp_path_factory.mktemp("relay") / "s"  # The path of a socket must be short.
    with (
        closing(engine.connect()) as client,
        Relay(str(at), None) as relay,
        process_cluster(tmp_path, size=1) as cluster,
        sync_process(
            *("docker", "--host", LOOPBACK, "--url", *cluster.urls),
            log=tmp_path / "sync.log",
            settings={"DOCKER_HOST": f"unix://{at}"},
        ) as sync,
    ):
        threading.Thread(target=relay.serve_forever, args=(0.05,)).start()
        made = Bed(client, relay, cluster, sync)
        try:
            yield made
        finally:
            relay.shutdown()
            engine.remove_run(client, made.name)


def test_the_list_follows_a_containers_life(bed):
    def answers():
        found = bed.instances().get("web")
        return bool(found and try_ask(f"http://{found['host']}:{found['port']}", "/"))

    web = bed.run("web", "python -m http.server")
    wait_until(answers, "an answer at the listed address")
    web.restart(timeout=0)
    wait_until(answers, "an answer at the new port")
    web.kill("HUP")
    web.pause()
    bed.expect(web="paused")
    web.unpause()
    bed.expect(web="healthy")
    web.kill("TERM")
    bed.expect()
    web.reload()
    assert web.status == "running"


def test_a_kill_is_an_outage_and_a_forced_removal_is_none(bed):
    def outage_after(end):
        web = bed.run("web")
        bed.expect(web="healthy")
        end(web)
        bed.expect()
        return ask(bed.url, f"/services/{bed.name}/callers")["outage"]

    assert outage_after(lambda web: web.kill())["cause"] == "crashed: docker kill"
    removed = outage_after(lambda web: web.remove(force=True))
    assert removed is None or removed["reason"] == "missed"  # This test is a caller.


def test_a_container_that_starts_slowly_is_no_outage(bed):
    def state():
        return ask(bed.url, f"/services/{bed.name}/state")["health"]

    def has_failed_often():
        return web.logs().count(b'" 404') >= 5

    labels = {"health-endpoint": "/up", "interval": "1s"}
    web = bed.run("web", "python -m http.server", labels)
    wait_until(has_failed_often, "failed checks")
    assert state() == "idle"
    web.exec_run("touch /up")
    wait_until(lambda: state() == "healthy", "a passed check")
    web.exec_run("rm /up")
    wait_until(lambda: state() == "down", "an outage")


def test_dockers_health_and_networks_are_followed(bed):
    network = bed.client.networks.create(bed.name, labels=engine.labels(bed.name))
    check = {"test": "test -e /up", "interval": 2 * 10**8, "start_period": 600 * 10**9}
    web = bed.run("web", labels={"network": bed.name}, healthcheck=check)
    bed.sync.wait_for_log(f"not in the network {bed.name}")
    network.connect(web)
    bed.expect(web="has not passed yet")
    web.exec_run("touch /up")
    bed.expect(web="healthy")
    web.reload()
    address = web.attrs["NetworkSettings"]["Networks"][bed.name]["IPAddress"]
    assert bed.instances()["web"]["host"] == address
    web.exec_run("rm /up")
    bed.expect(web="health check fails")
    network.disconnect(web)
    bed.expect()


@pytest.mark.before_release
def test_a_container_is_listed_only_while_its_shared_network_works(bed):
    def answers():
        found = bed.instances()["web"]
        return bool(try_ask(f"http://{found['host']}:{found['port']}", "/"))

    owner = bed.client.containers.run(
        IMAGE,
        SLEEP,
        detach=True,
        labels=engine.labels(bed.name),
        ports={"8000/tcp": (LOOPBACK, None)},
    )
    mode = f"container:{owner.id}"
    web = bed.run("web", "python -m http.server", network_mode=mode, ports=None)
    bed.expect(web="healthy")
    wait_until(answers, "an answer at the owner's port")
    owner.restart(timeout=0)
    bed.expect(web="has restarted")
    assert not answers()
    assert ask(bed.url, f"/services/{bed.name}/callers")["outage"]
    web.restart(timeout=0)
    bed.expect(web="healthy")
    wait_until(answers, "an answer after its own restart")
    owner.stop(timeout=0)
    bed.expect(web="has ended")
    assert bed.sync.stop() == 0
    owner.remove()
    bed.sync.start()
    bed.expect(web="was removed")


def test_restarts_remove_nothing_that_lives(bed):
    bed.run("stays", network_mode="host", ports=None)
    first, second, third = map(bed.run, "abc")
    bed.expect(stays="healthy", a="healthy", b="healthy", c="healthy")

    bed.relay.is_cut = True
    bed.sync.wait_for_log("Cannot read the source")
    first.kill()
    bed.relay.is_cut = False
    bed.expect(stays="healthy", b="healthy", c="healthy")

    assert bed.sync.stop() == 0
    second.kill("TERM")
    bed.sync.start()
    bed.expect(stays="healthy", c="healthy")

    bed.cluster.leader().kill()
    third.kill()
    bed.cluster.start()
    bed.expect(stays="healthy")

    history = ask(bed.url, f"/services/{bed.name}/history")["history"]
    assert [one["to"] for one in history if one["port"] == 8000] == ["healthy"]


def test_a_container_keeps_the_hosts_network_when_its_owner_is_removed(bed):
    labels = engine.labels(bed.name)
    owner = bed.client.containers.run(
        IMAGE, SLEEP, detach=True, labels=labels, network_mode="host"
    )
    bed.run("web", network_mode=f"container:{owner.id}", ports=None)
    bed.expect(web="healthy")
    assert bed.sync.stop() == 0
    owner.remove(force=True)
    bed.run("later")

    bed.sync.start()

    bed.expect(web="healthy", later="healthy")
