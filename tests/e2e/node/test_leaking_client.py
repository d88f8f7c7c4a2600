"""One token leaks until it is refused, and another team goes on without a refusal.

Three replicas have tokens and TLS, and the kernel enforces their memory limit. With
``-s`` the tests print their measurements.
"""

import os
import re
import resource
import shutil
import socket
import sys
import time
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import count, takewhile

import pytest

from bench.launchers.http import ask
from bench.launchers.waiting import wait_until
from registry.client import Registry
from registry.limits.quotas.quotas import CENSUS_EACH_S
from tests.integration.registry.commands.own_replica import run
from tests.programs import churn, leaking_connections
from tests.support.machine.memory_limit import memory_limit, memory_mib
from tests.support.processes.background import Background
from tests.support.processes.releasing import secured_cluster

pytestmark = [pytest.mark.e2e, pytest.mark.real_disk]

PER_NAME = ("register", "discover", "policy", "lock")
PERMISSIONS = {
    "backup": "backup = true",
    **{
        name: "".join(f'{right} = ["{name}*"]\n' for right in PER_NAME)
        + f'write_keys = ["{name}/*"]'
        for name in ("leak", "shop")
    },
}
HANGING_CHECKS = 3_500
MAX_CONNECTIONS = 12_000
_numbers = count()


def show(*words):
    sys.stdout.write(" ".join(map(str, words)) + "\n")


def as_user(name, replica):
    return replica.url.replace("//", f"//{name}@")


# -- the leaks


async def instance(client, n):
    await churn.leak_small(client, n)


async def service(client, n):
    body = {"name": f"leak-{n}", "host": churn.host_of(n), "port": 80}
    await client.ask("POST", "/register", body | {"ttl_seconds": 86_400})


async def key(client, n):
    await client.ask("PUT", f"/v1/kv/leak/{n}", os.urandom(1_024))


async def session(client, n):
    await client.ask("PUT", "/v1/session/create", {"Name": f"leak-{n}", "TTL": "24h"})


async def lock(client, n):
    await client.ask("PUT", f"/locks/leak-{n}/me", {"ttl_seconds": 60})


async def policy(client, n):
    await client.ask("PUT", f"/services/leak-{n}/policy", {"timeout_ms": 1_000})


# Each with the kind that `registry purge` removes.
STORIES = {
    instance: "services",
    churn.leak_large: "services",
    service: "services",
    key: "keys",
    session: "sessions",
    lock: "locks",
    policy: "policies",
}


def leak_until_refused(replica, stories):
    """Play the stories in turn until each has had a 507; return the refusals."""
    refusals = {}

    async def play(client, n):
        if left := [one for one in stories if one not in refusals]:
            story = left[n % len(left)]
            try:
                await story(client, n)
            except AssertionError as refusal:
                if not isinstance(refusal, churn.MemoryFull) and ", 507," not in str(
                    refusal
                ):
                    raise
                refusals[story] = str(refusal)

    numbers = takewhile(lambda _: len(refusals) < len(stories), _numbers)
    churn.play(play, numbers, as_user("leak", replica), clients=32)
    return list(refusals.values())


@contextmanager
def hanging_checks(replica, how_many):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        check = {"path": "/", "interval_seconds": 300, "timeout_seconds": 300}
        body = {"host": "127.0.0.1", "port": silent.getsockname()[1], "check": check}

        async def add(client, n):
            await client.ask("POST", "/register", body | {"name": f"leak-check-{n}"})

        churn.play(add, range(how_many), as_user("leak", replica))
        yield


def connection_leaks(replica, at_most):
    url = as_user("leak", replica)
    return [
        partial(leaking_connections.leak_streams, url, "leak", at_most),
        partial(leaking_connections.leak_blocking_queries, url, "leak-quiet", at_most),
        partial(leaking_connections.leak_idle_connections, url, "leak-quiet", at_most),
        partial(leaking_connections.leak_silent_connections, url, at_most),
    ]


# -- the other team


class Team(Background):
    """Works through each replica in turn, on new connections."""

    def __init__(self, cluster):
        super().__init__("team")
        self._cluster = cluster
        self.rounds, self.failures = 0, []

    def run(self):
        replicas = list(self._cluster)
        for number in takewhile(lambda _: not self.is_over, count(1)):
            try:
                self._work(replicas[number % len(replicas)], number)
            except Exception as error:
                self.failures.append(repr(error))
            self.rounds += 1
            self.pause(0.2)

    def go_on(self):
        """Wait for a whole round at each replica."""
        until = self.rounds + 4
        wait_until(lambda: self.rounds >= until, "the team's work", deadline_s=120)
        assert not self.failures

    def _work(self, replica, number):
        def send(method, path, body=None):
            url = as_user("shop", replica)
            reply = ask(url, path, method=method, body=body, timeout_s=30)
            assert reply.status == 200, (method, path, reply.body)
            return reply

        new, old = f"shop-{number}", f"shop-{number - 1}"
        with Registry(replica.url, token="shop") as registry:
            view = registry.watch("shop")
            port, version = 1 + number % 60_000, f"v{number}"
            body = {
                "name": "shop",
                "host": "10.0.0.1",
                "port": port,
                "version": version,
            }
            send("POST", "/register", body | {"service_id": new})
            wait_until(
                lambda: new in [one.service_id for one in view.instances], "an event"
            )
        send("POST", f"/heartbeat/{new}")
        if number > 1:
            send("PUT", "/services/shop/canary", {"version": version, "pct": 10})
            send("POST", "/services/shop/canary/promote")
            send("POST", f"/instances/{old}/drain")
            send("POST", f"/instances/{old}/undrain")
            send("DELETE", f"/deregister/{old}")
        send("PUT", f"/locks/shop-{number}/me")
        send("DELETE", f"/locks/shop-{number}/me")
        held = send("PUT", "/v1/session/create", {"Name": "shop", "TTL": "1h"})["ID"]
        assert send("PUT", f"/v1/kv/shop/{number}?acquire={held}", "x").json is True
        send("PUT", f"/v1/session/destroy/{held}")
        assert ask(replica.url, "/health", timeout_s=30).status == 200


# -- the tests


@pytest.fixture
def limited(tmp_path, monkeypatch):
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (before[1], before[1]))

    @contextmanager
    def running(limit_mib):
        def quiet(_):
            return {"SERVICE_REGISTRY_LOG_LEVEL": "warning"}

        with (
            ExitStack() as limits,
            secured_cluster(
                tmp_path, monkeypatch, (), PERMISSIONS, quiet, start=False
            ) as cluster,
        ):
            for replica in cluster:
                words = limits.enter_context(memory_limit(limit_mib))
                replica.command = (*words, *replica.command)
            cluster.start()
            body = {
                "name": "leak-quiet",
                "host": "10.0.0.2",
                "port": 1,
                "ttl_seconds": 0,
            }
            url = as_user("leak", cluster["a"])
            assert ask(url, "/register", method="POST", body=body).status == 200
            yield cluster

    yield running
    resource.setrlimit(resource.RLIMIT_NOFILE, before)


def as_operator(cluster, *words):
    return run(",".join(cluster.urls), *words, SERVICE_REGISTRY_TOKEN="ops")


def assert_alive(cluster, what):
    assert [one.node_id for one in cluster if not one.is_running] == []
    peaks = [round(memory_mib(one.pid, "VmHWM")) for one in cluster]
    show(f"{what}: {cluster['a'].told('index')} entries, peaks of {peaks} MiB")


def leak_all_kinds(cluster, team, checks, connections):
    leader = cluster.leader()
    with ExitStack() as leaks:
        leaks.enter_context(hanging_checks(leader, checks))
        for leak in connection_leaks(leader, connections):
            leaks.enter_context(leak())
        refusals = leak_until_refused(cluster.others(leader)[0], list(STORIES))
        assert all("leak" in text for text in refusals), "\n".join(refusals)
        team.go_on()
        assert "registry purge" in as_operator(cluster, "doctor").output
        assert_alive(cluster, "all kinds")


def restart_and_wipe(cluster):
    def held(replica):
        reply = ask(replica.url, "/health", timeout_s=30)
        return reply.json["registered_services"]

    before = held(cluster.leader())
    for replica in cluster:
        replica.kill()
        replica.start()
    cluster.wait_ready(deadline_s=180)
    assert_alive(cluster, "restarted")
    wiped = cluster.others(cluster.leader())[0]
    wiped.kill()
    shutil.rmtree(wiped.settings["SERVICE_REGISTRY_DATA_DIR"])
    wiped.start()
    cluster.wait_ready(deadline_s=180)
    cluster.wait_caught_up()
    assert [held(replica) for replica in cluster] == [before] * 3
    assert_alive(cluster, "wiped")


@pytest.mark.realtime
@pytest.mark.heavy
def test_a_small_cluster_survives_all_kinds_of_leaks_together(limited):
    with limited(192) as cluster:
        with Team(cluster) as team:
            cluster.keeps_its_leader(
                lambda _: leak_all_kinds(cluster, team, checks=100, connections=100)
            )
        restart_and_wipe(cluster)


def test_a_large_store_that_replaces_its_keys_is_not_blamed_for_a_leak(limited):
    """The team's keys take 55 % of the store, and are all newer than the leak's."""

    async def own_key(client, n):
        await client.ask("PUT", f"/v1/kv/shop/{n}", b"secret")

    async def replacement(client, n):
        await own_key(client, n + owned)
        await client.ask("DELETE", f"/v1/kv/shop/{n}")

    async def small_key(client, n):
        await client.ask("PUT", f"/v1/kv/leak/{n}", b"x")

    with limited(192) as cluster:
        limits = ask(as_user("ops", cluster["a"]), "/limits").json["limits"]
        room = next(one["maximum"] for one in limits if one["limit"] == "keys")
        owned, team = room * 55 // 100, as_user("shop", cluster["a"])
        churn.play(own_key, range(owned), team)
        assert "45% of this limit" in leak_until_refused(cluster["b"], [small_key])[0]

        churn.play(replacement, range(owned), team)

        time.sleep(CENSUS_EACH_S)  # No older census may answer.
        said = as_operator(cluster, "doctor").output
        assert re.search(r"registry purge keys 'leak/\d*\*' --dry-run", said), said
        show(said)
        assert "shop/" not in said
        for replica in cluster:
            for name, status in (("leak", 507), ("shop", 200)):
                url, path = as_user(name, replica), f"/v1/kv/{name}/9{next(_numbers)}"
                assert ask(url, path, method="PUT", body="x").status == status


@pytest.mark.soak
def test_each_kind_of_leak_and_then_all_together(limited):
    with limited(512) as cluster:
        with Team(cluster) as team:
            for story, kind in STORIES.items():
                (refusal,) = leak_until_refused(cluster["b"], [story])
                assert "leak" in refusal
                team.go_on()
                assert_alive(cluster, story.__name__)
                pattern = "leak/*" if kind == "keys" else "leak-*"
                if story in (instance, churn.leak_large):
                    pattern = "leak"
                numbered = ("--numbered",) if pattern == "leak-*" else ()
                done = as_operator(
                    cluster, "purge", kind, pattern, *numbered, "--force", "--yes"
                )
                assert done.exit_code == 0, done.output
            for leak in connection_leaks(cluster.leader(), MAX_CONNECTIONS):
                with leak() as leaked:
                    assert leaked.refusal or leaked.closed_by_replica()
                    team.go_on()
                    assert_alive(cluster, leak.func.__name__)
            leak_all_kinds(cluster, team, HANGING_CHECKS, MAX_CONNECTIONS // 4)
        restart_and_wipe(cluster)
