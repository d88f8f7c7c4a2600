"""Podman's events and states, as recorded from Podman 5.8.2."""

import pytest

from registry.state.catalog.causes.cause_texts import CONTAINER_ENDS
from tests.integration.registry.sync.docker.fake_engine import (
    STARTED_S,
    FakePodman,
)
from tests.support.until import until

BY_USER = {"Status": "exited", "StoppedByUser": True}
EXITED, GONE = {"Status": "exited"}, None
# The events, the state after them, whether it has --rm, and the crash.
ENDS = {
    "stop": ("die:143", BY_USER, False, ""),
    "stop, with a handler": ("die:1", BY_USER, False, ""),
    "stop that ends in SIGKILL": ("die:137", BY_USER, False, ""),
    "stop, with --rm": ("die:143", GONE, True, ""),
    "restart": ("restart die:137", EXITED, False, ""),
    "rm -f": ("die:137", GONE, False, ""),
    "kill": ("kill die:137", BY_USER, False, "podman kill"),
    "kill, with --rm": ("kill die:137", GONE, True, "podman kill"),
    "kill -s TERM": ("kill die:143", BY_USER, False, ""),
    "crash": ("die:3", EXITED, False, "exit code 3"),
    "crash after kill -s HUP": ("kill die:3", BY_USER, False, "exit code 3"),
    "crash, with --rm": ("die:3", GONE, True, "exit code 3"),
    "out of memory": (
        "die:137", EXITED | {"OOMKilled": True}, False, "exit code 137, out of memory"
    ),
}  # fmt: skip


@pytest.fixture
def podman():
    return FakePodman()


def happen(podman, events):
    for at_s, event in enumerate(events.split(), STARTED_S + 1):
        action, _, code = event.partition(":")
        podman.happened("web", action, at_s, **{"exitCode": code} if code else {})
        if code:
            podman.containers["web"]["State"]["ExitCode"] = int(code)


@pytest.mark.parametrize(("events", "state", "rm", "crash"), ENDS.values(), ids=ENDS)
async def test_which_end_is_a_crash(podman, events, state, rm, crash):
    web = podman.add("web")
    web["HostConfig"]["AutoRemove"] = rm
    async with podman.followed() as source:
        (listed,) = source.listing().wanted
        happen(podman, events)
        web["State"] |= state or {}
        if state is GONE:
            podman.containers.clear()

        await until(lambda: not source.listing().wanted)
        await until(lambda: source.listing().crash_of(listed.origin) == crash)


async def test_a_crash_with_a_restart_policy_needs_no_inspection(podman):
    podman.add("web")
    async with podman.followed() as source:
        (listed,) = source.listing().wanted
        podman.broken["/containers/web/json"] = (500, "busy")
        happen(podman, "die:3")
        await until(lambda: source.listing().wanted[0].health_problem == CONTAINER_ENDS)
        podman.happened("web", "restart", STARTED_S + 2)

        await until(lambda: not source.listing().wanted)
        assert source.listing().crash_of(listed.origin) == "exit code 3"


@pytest.mark.parametrize(("state", "crash"), [(BY_USER, ""), (EXITED, "exit code 1")])
async def test_an_end_while_the_sync_was_away(podman, state, crash):
    web = podman.add("web")
    (listed,) = (await podman.listing()).wanted
    happen(podman, "die:1")
    web["State"] |= state

    assert (await podman.listing()).crash_of(listed.origin) == crash


async def test_a_signal_from_long_ago_hides_no_crash(podman):
    web = podman.add("web")
    web["State"]["StoppedByUser"] = True
    async with podman.followed() as source:
        (listed,) = source.listing().wanted
        happen(podman, "die:3")
        web["State"] |= EXITED

        await until(lambda: not source.listing().wanted)
        assert source.listing().crash_of(listed.origin) == "exit code 3"


async def test_a_container_leaves_while_it_is_being_stopped(podman):
    web = podman.add("web")
    web["HostConfig"]["AutoRemove"] = True
    async with podman.followed(poll_s=0.01) as source:
        (listed,) = source.listing().wanted
        web["State"]["Status"] = "stopping"
        await until(lambda: not source.listing().wanted)

        happen(podman, "die:137")
        podman.containers.clear()
        podman.add("next")
        podman.happened("next", "start", STARTED_S + 5)
        await until(lambda: source.listing().wanted)
        assert not source.listing().crash_of(listed.origin)


async def test_a_new_sync_finds_a_paused_container_behind_a_proxy(podman):
    podman.add("web")["State"]["Status"] = "paused"
    podman.broken["/libpod/containers/web/json"] = (403, "Forbidden")

    (listed,) = (await podman.listing()).wanted

    assert "paused" in listed.health_problem


async def test_a_disconnect_is_followed(podman):
    web = podman.add("web")
    async with podman.followed(network="shop_back") as source:
        web["NetworkSettings"]["Networks"] = {}
        actor = {"ID": "web", "Attributes": {"name": "web", "network": "shop_back"}}
        podman.send({"Type": "network", "Action": "disconnect", "Actor": actor})

        await until(lambda: not source.listing().wanted)
