"""Retries, breakers and canaries work through `registry proxy` and through Envoy."""

import math
import shutil
import time
from contextlib import ExitStack
from itertools import pairwise

import pytest

from bench.launchers.deadlines import expect_within
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK, reserved_port
from bench.launchers.replica import ReplicaProcess
from bench.launchers.waiting import wait_until
from tests.clients.proxied_releases import KINDS, WITHOUT_FAILURES, PlainPlatform
from tests.clients.proxied_site import Route, SteadyCaller, proxied_site
from tests.clients.running import on_path
from tests.support.command_line import run
from tests.support.machine.lan import lan
from tests.support.processes.releasing import expect_verdicts
from tests.support.services.small import SmallServices
from tests.support.services.small_process import SmallServiceProcess

pytestmark = pytest.mark.clients

WAYS = ("proxy", "gateway")
# Envoy makes no trial calls, so its instance returns after three unused rounds.
RETURN_S = {"proxy": 10, "gateway": 45}


@pytest.fixture(scope="module")
def _shared(tmp_path_factory):
    folder = tmp_path_factory.mktemp("proxied")
    released = [kind(folder, f"{way}-").name for way in WAYS for kind in KINDS]
    with proxied_site(folder, released) as site:
        yield site


@pytest.fixture
def site(_shared):
    _shared.cluster.start()
    return _shared


@pytest.fixture
def stack(tmp_path):  # The folder must outlast the programs that log to it.
    with ExitStack() as stack:
        yield stack


def wait_for_a_call(instance):
    before = instance.probes
    wait_until(lambda: instance.probes > before, f"a call to {instance.address}")


@pytest.mark.parametrize(
    "way", [pytest.param("proxy", marks=pytest.mark.gate), "gateway", "envoy"]
)
def test_no_get_fails_when_an_instance_and_then_all_replicas_are_killed(
    site, stack, way
):
    name = f"{way}-killed"
    first, second = (stack.enter_context(SmallServiceProcess()) for _ in range(2))
    *lasting, later = stack.enter_context(SmallServices(*[LOOPBACK] * 3))
    site.add(name, first, second, *lasting)
    with site.proxy(way, name) as (route,), SteadyCaller(route) as caller:
        caller.wait_for_calls(8)
        first.kill()
        caller.wait_for_calls(20)

        for replica in site.cluster:
            replica.kill()
        caller.wait_for_calls(8)
        second.kill()
        caller.wait_for_calls(20)

        site.cluster.start()
        site.add(name, later)
        wait_for_a_call(later)
    assert caller.failures == []


@pytest.mark.parametrize("way", WAYS)
def test_no_get_fails_when_the_last_instance_of_the_zone_is_killed(site, stack, way):
    name = f"{way}-zones"
    near = stack.enter_context(SmallServiceProcess())
    (far,) = stack.enter_context(SmallServices(LOOPBACK))
    site.add(name, near, zone="near")
    site.add(name, far, zone="far")
    with site.proxy(way, name) as (route,), SteadyCaller(route) as caller:
        caller.wait_for_calls(10)
        assert far.probes == 0
        near.kill()
        caller.wait_for_calls(20)
    assert caller.failures == []


# The logs of several workers arrive out of order, and at different replicas.
@pytest.mark.realtime
@pytest.mark.parametrize(
    ("way", "workers"), [("proxy", 1), ("gateway", 1), ("gateway", 8)]
)
def test_failing_instance_is_cut_off_and_returns(site, stack, tell, way, workers):
    name = f"{way}-failing-{workers}"
    sick, *others = stack.enter_context(SmallServices(*[LOOPBACK] * 3))
    site.add(name, *others)
    site.add(name, sick, host="localhost")  # Envoy knows it only by its address.
    with (
        site.proxy(way, name, workers=workers) as (route,),
        SteadyCaller(route) as caller,
    ):
        caller.wait_for_calls(60)
        sick.status, began_s = 500, time.monotonic()
        wait_until(lambda: sick.port not in site.listed_ports(name), "its breaker")
        unlisted_s = time.monotonic() - began_s
        called_s = [at_s - began_s for at_s in sick.asked_s if at_s > began_s]
        cut_off_s = next(a for a, b in pairwise([*called_s, math.inf]) if b - a > 4)
        assert site.listed_ports(name) == {one.port for one in others}

        sick.status, began_s = 200, time.monotonic()
        wait_until(lambda: sick.port in site.listed_ports(name), "its return")
        wait_for_a_call(sick)
        back_s = time.monotonic() - began_s

    tell(
        f"cut off in {cut_off_s:.1f} s, unlisted in {unlisted_s:.1f} s,"
        f" back in {back_s:.1f} s; {len(caller.failures)} calls failed"
    )
    assert set(caller.failures) == {"500 b'ok'"}
    expect_within(3, cut_off_s, "cutting it off")
    expect_within(3, unlisted_s, "opening its breaker")
    expect_within(RETURN_S[way], back_s, "its return")


@pytest.mark.parametrize("way", WAYS)
def test_bad_canaries_are_rolled_back_and_good_ones_are_promoted(
    site, stack, tmp_path, tell, way
):
    services = [kind(tmp_path, f"{way}-") for kind in KINDS]
    names = [one.name for one in services]
    unharmed = [one.name for one in services if type(one) in WITHOUT_FAILURES]
    platform = stack.enter_context(PlainPlatform(site.cluster.urls, services))
    wait_until(lambda: platform.is_registered, "the registrations")
    with site.proxy(way, *names) as routes:
        for one, route in zip(services, routes, strict=True):
            one.url = route.url

        expect_verdicts(stack, site.cluster, services, unharmed)

        tell(", ".join(f"{type(one).__name__} {one.took_s:.0f} s" for one in services))
        assert not {one.name: one.surprises for one in services if one.surprises}


@pytest.mark.parametrize("way", WAYS)
def test_failover_service_takes_the_calls_and_has_its_own_breakers(site, stack, way):
    name, spare = f"{way}-main", f"{way}-spare"
    only = stack.enter_context(SmallServiceProcess())
    sick, sound, later = stack.enter_context(SmallServices(*[LOOPBACK] * 3))
    site.add(name, only)
    site.add(spare, sick, sound)
    policy = {"failover": [spare], "retry": {"attempts": 4, "on": ["5xx"]}}
    site.ask(f"/services/{name}/policy", "PUT", policy)
    with site.proxy(way, name) as (route,), SteadyCaller(route) as caller:
        caller.wait_for_calls(20)
        assert sick.probes == sound.probes == 0

        only.kill()
        wait_for_a_call(sound)
        sick.status = 503
        wait_until(lambda: site.listed_ports(spare) == {sound.port}, "its breaker")

        site.add(name, later)
        wait_for_a_call(later)
    assert caller.failures == []


def test_tcp_port_reaches_the_failover_service(site, stack):
    name, port = "proxy-tcp", reserved_port()
    only = stack.enter_context(SmallServiceProcess())
    (spare,) = stack.enter_context(SmallServices(LOOPBACK))
    site.add(name, only)
    site.add(f"{name}-spare", spare)
    site.ask(f"/services/{name}/policy", "PUT", {"failover": [f"{name}-spare"]})
    route = Route(f"http://{LOOPBACK}:{port}", "/", {})
    with site.proxy("proxy", name, more=[f"--tcp={port}={name}"]):
        assert (route.failure(), spare.probes) == ("", 0)
        only.kill()
        assert [route.failure() for _ in range(10)] == [""] * 10
    assert spare.probes == 10


@pytest.mark.parametrize("way", WAYS)
def test_calls_and_reports_go_on_after_a_restore(stack, tmp_path, way):
    site, name = stack.enter_context(proxied_site(tmp_path)), f"{way}-restored"
    first, backup = site.cluster["a"], tmp_path / "backup"
    *saved, later = stack.enter_context(SmallServices(*[LOOPBACK] * 3))
    site.add(name, *saved)
    backup.write_bytes(ask(first.url, "/snapshot", headers=first.headers).body)
    with site.proxy(way, name) as (route,), SteadyCaller(route) as caller:
        for replica in site.cluster:
            replica.kill()
            shutil.rmtree(replica.settings["SERVICE_REGISTRY_DATA_DIR"])
        data = first.settings["SERVICE_REGISTRY_DATA_DIR"]
        done = run(first.url, "snapshot", "restore", str(backup), "--data-dir", data)
        assert done.exit_code == 0, done.output
        site.cluster.start()

        site.add(name, later)
        wait_for_a_call(later)
        assert caller.failures == []
        later.status = 500
        wait_until(lambda: later.port not in site.listed_ports(name), "its breaker")


def test_caller_on_another_machine_reaches_only_the_offered_services(
    stack, tmp_path, monkeypatch
):
    # A fork would be in its parent's namespace.
    monkeypatch.setattr(ReplicaProcess, "is_forked", False)
    address, curl = "10.91.0.1", (on_path("curl"), "--silent", "--noproxy", "*")
    hosts = stack.enter_context(lan(tmp_path, {"own": [address], "far": ["10.91.0.2"]}))
    stack.enter_context(hosts["own"].entered())
    site = stack.enter_context(proxied_site(tmp_path))
    offered, private = stack.enter_context(SmallServices(LOOPBACK, LOOPBACK))
    for way in WAYS:
        name, other = f"{way}-offered", f"{way}-private"
        site.add(name, offered)
        site.add(other, private)
        (route,) = stack.enter_context(site.proxy(way, name, host=address))

        assert hosts["far"].run(*curl, route.url) == "ok"
        for call in ([f"{route.origin}/{other}/"], [f"-HHost: {other}", route.origin]):
            status = hosts["far"].run(*curl, "-o/dev/null", "-w%{http_code}", *call)
            assert status in ("400", "403", "404")
    assert private.probes == 0
    wait_until(
        lambda: all(site.callers_with_figures(f"{w}-offered") == {w} for w in WAYS),
        "both callers on the map",
    )
