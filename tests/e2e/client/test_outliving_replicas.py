"""Callers and instances outlive all their replicas, with tokens and TLS."""

import subprocess
import sys
from contextlib import ExitStack
from functools import partial

import pytest

from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until
from tests.integration.registry.commands.own_replica import run
from tests.support.processes.releasing import secured_cluster
from tests.support.services import steady

pytestmark = pytest.mark.e2e

PEERS = "SERVICE_REGISTRY_PEERS"
PERMISSIONS = {"caller": 'register = ["*"]\ndiscover = ["*"]\nreport = ["*"]'}
REGISTRY = (sys.executable, "-m", "registry")
STEADY = (sys.executable, steady.__file__)
# Longer than the default leases of registrations and leads, which are 15 s.
BEYOND_LEASES_S = 16


class Program:
    def __init__(self, stack, words, settings, log):
        self._words, self._settings, self._log = [*map(str, words)], settings, log
        self.start()
        stack.callback(self.stop)

    def start(self):
        self._is_stopping = False
        with self._log.open("a") as log:
            self._process = subprocess.Popen(
                self._words, cwd=TOP, env=self._settings, stdout=log, stderr=log
            )

    def begin_stop(self):
        if not self._is_stopping:  # A second signal would cut the stop short.
            self._is_stopping = True
            self._process.terminate()

    def stop(self):
        self.begin_stop()
        self._process.wait(30)


class Platform:
    """Two instances of `shop` with an election, and two callers."""

    def __init__(self, stack, folder, urls):
        ports = ReservedPorts()
        stack.callback(ports.close)
        settings = environment(
            {
                "SERVICE_REGISTRY_URL": ",".join(urls),
                "SERVICE_REGISTRY_TOKEN": "caller",
                "SERVICE_REGISTRY_CA_FILE": str(folder / "ca.pem"),
                "XDG_CACHE_HOME": str(folder / "cache"),
                "PYTHONPATH": str(TOP),
            }
        )
        del settings["SSL_CERT_FILE"]

        def start(name, *words):
            return Program(stack, words, settings, folder / f"{name}.out")

        def under_run(name, port, option):
            where = ("--name", name, "--host", LOOPBACK, "--port", port)
            return (*REGISTRY, "run", *where, option, "--")

        self.instances = {}
        for port in (ports.take(), ports.take()):
            words = under_run("shop", port, "--elect")
            self.instances[port] = start(port, *words, *STEADY, "serve", port)
        self._results = {name: folder / f"{name}.txt" for name in ("proxy", "library")}
        for file in self._results.values():
            file.touch()
        web, app = ports.take(), ports.take()
        by_proxy = (*STEADY, "proxy", web, self._results["proxy"])
        by_library = (
            *STEADY,
            "library",
            app,
            self._results["library"],
            folder / "lists",
        )
        self.start_callers = lambda: [
            start("proxy", *under_run("web", web, "--proxy"), *by_proxy),
            start("library", *by_library),
        ]

    def results(self):
        return {
            name: file.read_text().splitlines() for name, file in self._results.items()
        }

    def wait_for_calls(self, count=20):
        """Wait for so many further GETs of each caller. None may have failed."""
        before = {name: len(lines) for name, lines in self.results().items()}
        good = {repr(str(port)) for port in self.instances}

        def is_done():
            results = self.results()
            for name, lines in results.items():
                assert set(lines[:-1]) <= good, name
            return all(len(results[name]) > before[name] + count for name in results)

        wait_until(is_done, "calls of both callers", deadline_s=60)


def holdings(replica):
    """Return what a lost lease or lead would change."""

    def get(path):
        return ask(replica.url, path, headers=replica.headers)

    lead = get("/locks/leader:shop")
    found = [
        (one["service_id"], one["registered_at"])
        for name in ("shop", "web", "app")
        for one in get(f"/services/{name}")["instances"]
    ]
    return sorted(found), lead.status == 200 and lead.json.get("fence")


def replace(cluster, old, new, entries):
    """Follow the manual, but edit nothing that runs."""
    members = [one for one in cluster if one.is_running and one is not old] + [new]
    new.settings[PEERS] = ",".join(entries[one.node_id] for one in members)
    old.kill()
    cluster.wait_ready()
    new.start()
    for line in (f"member add {new.node_id} --wait 60", f"member remove {old.node_id}"):
        done = run(members[0].url, *line.split(), SERVICE_REGISTRY_TOKEN="ops")
        assert done.exit_code == 0, done.output


def test_all_replicas_are_replaced_and_then_stop(tmp_path, monkeypatch):
    with (
        secured_cluster(
            tmp_path, monkeypatch, (), PERMISSIONS, size=6, start=False
        ) as cluster,
        ExitStack() as stack,
    ):
        first, later = [*cluster][:3], [*cluster][3:]
        entries = {entry[0]: entry for entry in first[0].settings[PEERS].split(",")}
        for replica in first:
            replica.settings[PEERS] = ",".join(entries[name] for name in "abc")
            replica.start()
        cluster.wait_ready()
        platform = Platform(stack, tmp_path, cluster.urls)
        wait_until(lambda: len(holdings(first[0])[0]) == 2, "the instances")
        callers = platform.start_callers()
        platform.wait_for_calls()
        wait_until(lambda: len(holdings(first[0])[0]) == 4, "all registrations")
        wait_until(lambda: holdings(first[0])[1], "a lead")
        held = holdings(first[0])

        for old, new in zip(first, later, strict=True):
            replace(cluster, old, new, entries)
        platform.wait_for_calls(int(BEYOND_LEASES_S / steady.GAP_S))
        assert holdings(later[0]) == held

        for replica in later:
            replica.kill()
        for caller in callers:
            caller.stop()
            caller.start()
            platform.wait_for_calls()
        for port, instance in platform.instances.items():
            instance.stop()
            instance.start()
            wait_until(partial(try_ask, f"http://{LOOPBACK}:{port}", "/"), "its return")
        platform.wait_for_calls()

        for replica in later:
            replica.start()  # The settings of d name b and c, which have gone.
        cluster.wait_ready()
        wait_until(
            lambda: len({*holdings(later[0])[0]} - {*held[0]}) == 4,
            "new registrations of the restarted programs",
            deadline_s=60,
        )
        for program in (*callers, *platform.instances.values()):
            program.begin_stop()
