"""`registry sync docker` between a real Podman and a real replica."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask, instances
from bench.launchers.ports import LOOPBACK
from bench.launchers.sync import WRITES, sync_process
from bench.launchers.waiting import wait_until
from tests.deploy.podman import PREFIX, podman_service

# The image comes from docker.
pytestmark = [pytest.mark.docker, pytest.mark.before_release]

IMAGE = "python:3.14-slim-bookworm"
DEAF = "sleep 600"


def exits(code):
    """Return a program that ends with this code at SIGTERM, and crashes by `CRASH`."""
    return (
        f"""bash -c 'trap "exit {code}" TERM; trap "exit 3" USR2; sleep 600 & wait'"""
    )


# Not SIGUSR1: it is blocked in a container that the policy has restarted.
CRASH = "exec {} bash -c '(sleep 0.5; kill -USR2 1) &>/dev/null &'"
HOG = 'python -c \'import os, time\nwhile not os.path.exists("/go"): time.sleep(.1)'
# The options, the program, the commands, and the crash.
ENDS = {
    "stop": ("", exits(143), ["stop {}"], ""),
    "stop-handled": ("", exits(1), ["stop {}"], ""),
    "stop-killed": ("", DEAF, ["stop -t 0 {}"], ""),
    "stop-rm": ("--rm", exits(143), ["stop {}"], ""),
    "stop-rm-killed": ("--rm", DEAF, ["stop -t 5 {}"], ""),
    "rm-f": ("", DEAF, ["rm -f -t 0 {}"], ""),
    "term": ("", exits(143), ["kill -s TERM {}"], ""),
    "kill": ("", DEAF, ["kill {}"], "podman kill"),
    "kill-rm": ("--rm", DEAF, ["kill {}"], "podman kill"),
    "crash": ("", exits(0), [CRASH], "exit code 3"),
    "crash-rm": ("--rm", exits(0), [CRASH], "exit code 3"),
    "crash-signalled": ("", exits(0), ["kill -s WINCH {}", CRASH], "exit code 3"),
    "memory": (
        "--memory 30m --memory-swap 30m",
        HOG + "\ntime.sleep(1); bytearray(10**9)'",
        ["exec {} touch /go"],
        "exit code 137, out of memory",
    ),
}


class Bed:
    def __init__(self, podman, url, sync):
        self.podman, self.url, self.sync = podman, url, sync

    def run(self, name, options="", program=DEAF):
        port = "" if "--pod" in options else "-p 8000"
        label = f"-l service-registry.name={name}"
        self.podman(f"run -d --name {name} {label} {port} {options} {IMAGE} {program}")

    def expect(self, name, text):
        """Wait for "healthy", "gone", or a text in the cause."""

        def fits():
            found = instances(self.url, name, query="?status=all")
            if text in ("healthy", "gone"):
                return text == (found[0]["status"] if found else "gone")
            return bool(found) and text in str(found[0].get("cause"))

        wait_until(fits, f"{name}: {text}")

    def failure(self, name):
        outage = ask(self.url, f"/services/{name}/callers")["outage"]
        # This test is a caller.
        return outage["cause"] if outage and outage["reason"] != "missed" else ""

    def causes(self, name):
        history = ask(self.url, f"/services/{name}/history")["history"]
        return [one["cause"] for one in history]


@pytest.fixture(scope="module")
def bed(tmp_path_factory):
    if os.getuid() or not (PREFIX / "bin/podman").exists():
        is_ci = os.environ.get("CI") == "true"
        (pytest.fail if is_ci else pytest.skip)("needs root and `make install-podman`")
    folder = tmp_path_factory.mktemp("podman")
    with (
        podman_service(folder) as podman,
        process_cluster(folder, size=1) as cluster,
        sync_process(
            *("docker", "--host", LOOPBACK, "--url", *cluster.urls),
            log=folder / "sync.log",
            settings={"DOCKER_HOST": podman.host},
        ) as sync,
    ):
        podman.load(IMAGE)
        yield Bed(podman, cluster.urls[0], sync)
        podman("rm --all --force --time 0")


@pytest.mark.parametrize("name", ENDS)
def test_which_end_is_a_crash(bed, name):
    options, program, commands, crash = ENDS[name]
    bed.run(name, options, program)
    bed.expect(name, "healthy")

    for command in commands:
        bed.podman(command.format(name))

    bed.expect(name, "gone")
    assert bed.failure(name) == (crash and f"crashed: {crash}")


def test_only_a_restart_by_the_policy_is_a_crash(bed):
    bed.run("again", "--restart always", exits(1))
    bed.expect("again", "healthy")
    bed.podman("restart again")
    # A quick restart can fall between two writes of the sync, and leave no trace.
    # Events come in order, so a later container shows that the sync has seen it.
    bed.run("later")
    bed.expect("later", "healthy")
    bed.expect("again", "healthy")
    assert "crashed" not in str(bed.causes("again"))

    start = "inspect --format {{.State.StartedAt}} again"
    before = bed.podman(start)
    bed.podman(CRASH.format("again"))
    wait_until(lambda: bed.podman(start) != before, "the restart")
    wait_until(lambda: "crashed: exit code 3" in bed.causes("again"), "the crash")
    bed.expect("again", "healthy")


def test_a_container_leaves_before_it_has_ended(bed):
    bed.run("slow")
    bed.expect("slow", "healthy")
    with ThreadPoolExecutor() as pool:
        pool.submit(bed.podman, "stop -t 100 slow")
        try:
            bed.expect("slow", "gone")
        finally:
            bed.podman("kill slow")
    assert not bed.failure("slow")


def test_health_and_what_happened_while_the_sync_was_away(bed):
    bed.run("checked", "--health-cmd 'test -e /up' --health-retries 1")
    bed.expect("checked", "has not passed yet")
    bed.podman("exec checked touch /up")
    bed.podman("healthcheck run checked")
    bed.expect("checked", "healthy")
    bed.podman("exec checked rm /up")
    with pytest.raises(AssertionError):
        bed.podman("healthcheck run checked")
    bed.expect("checked", "health check fails")
    for name in ("stopped", "killed"):
        bed.run(name)
        bed.expect(name, "healthy")

    assert bed.sync.stop() == 0
    for command in ("pause checked", "stop -t 0 stopped", "kill killed"):
        bed.podman(command)
    bed.sync.start()
    bed.sync.wait_for_log(WRITES)

    bed.expect("checked", "paused")
    bed.expect("stopped", "gone")
    bed.expect("killed", "gone")
    assert not bed.failure("stopped")
    assert bed.failure("killed") == "crashed: podman kill"
    bed.podman("unpause checked")


def test_a_pod(bed):
    def answers():
        curl = ("curl", "--silent", "--max-time", "2", f"http://{LOOPBACK}:8080")
        done = subprocess.run(
            bed.podman.inside(*curl), capture_output=True, check=False
        )
        return done.returncode == 0

    bed.podman("pod create --share-parent=false --infra-name infra -p 8080:8000 pod")
    bed.run("shop", "--pod pod", "python -m http.server")
    bed.expect("shop", "healthy")
    wait_until(answers, "an answer at the pod's port")
    bed.podman("restart -t 0 infra")
    bed.expect("shop", "container infra, which has restarted")
    assert not answers()
    bed.podman("pod stop -t 0 pod")
    bed.expect("shop", "gone")
    assert not bed.failure("shop")
    bed.podman("pod start pod")
    bed.expect("shop", "healthy")
    wait_until(answers, "an answer after the pod's start")
