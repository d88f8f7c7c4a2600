"""Releases by `registry canary --steps`: three replicas, tokens, TLS, real calls."""

import asyncio
from collections import Counter
from contextlib import AsyncExitStack, ExitStack
from functools import partial

import pytest
from aiohttp import web

from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until
from registry.client import AsyncRegistry
from registry.client.integrations.aiohttp import ServiceSession
from tests.support.processes.background import Background
from tests.support.processes.releasing import release, secured_cluster, serve

pytestmark = pytest.mark.e2e

# Version 2 of `bad` fails each tenth call.
NAMES = ("bad", "equal")
STEPS = "--steps 25,50 --every 2s"


class Platform(Background):
    """Both services, and a caller of each."""

    def __init__(self, urls):
        super().__init__("platform")
        self._urls = urls
        self.pause_s = 0.2
        self.served, self.answers, self.planted = Counter(), Counter(), 0

    def run(self):
        asyncio.run(self._run())

    async def _run(self):
        async with AsyncExitStack() as stack:
            enter = stack.enter_async_context
            registry = await enter(AsyncRegistry(self._urls, token="apps"))
            for name in NAMES:
                for version in ("v1", "v1", "v2"):
                    port = await serve(stack, partial(self._serve, name, version))
                    await registry.register(name, LOOPBACK, port, version=version)
            session = await enter(ServiceSession(registry))
            await asyncio.gather(*(self._call(session, name) for name in NAMES))

    async def _serve(self, name, version, request):
        self.served[name, version] += 1
        fails = (name, version) == ("bad", "v2") and not self.served[name, version] % 10
        self.planted += fails
        return web.Response(status=500 if fails else 200)

    async def _call(self, session, name):
        while not self.is_over:
            try:
                async with session.post(f"registry://{name}/") as response:
                    self.answers[response.status] += 1
            except Exception as error:
                self.answers[repr(error)] += 1
            await asyncio.sleep(self.pause_s)

    def next_versions(self):
        before = self.served.copy()
        wait_until(lambda: (self.served - before).total() >= 100, "more calls")
        return set(self.served - before)


@pytest.mark.parametrize(
    "has_kills", [True, pytest.param(False, marks=pytest.mark.before_release)]
)
def test_a_bad_version_is_rolled_back_and_an_equal_one_is_promoted(
    tmp_path, monkeypatch, has_kills
):
    logs = {name: tmp_path / name for name in NAMES}
    with ExitStack() as stack:
        cluster = stack.enter_context(secured_cluster(tmp_path, monkeypatch, NAMES))
        leader = cluster.leader()
        other, last = cluster.others(leader)
        urls = [leader.url, other.url, last.url]

        def has_said(name, words):
            return words in logs[name].read_text()

        with Platform(urls) as platform:
            wait_until(lambda: len(platform.served) == 4, "calls of all versions")
            commands = {n: release(stack, urls, n, STEPS, logs[n]) for n in NAMES}
            wait_until(lambda: all(has_said(n, "step 1") for n in NAMES), "two splits")
            if has_kills:
                leader.kill()
            platform.pause_s = 0.003  # Until now, the calls were too few for a verdict.
            if has_kills:
                wait_until(lambda: has_said("equal", "step 2"), "the second step")
                commands["equal"].kill()
                commands["equal"] = release(stack, urls, "equal", STEPS, logs["equal"])

            wait_until(
                lambda: all(one.poll() is not None for one in commands.values()),
                "the end of both releases",
            )
            said = {name: log.read_text() for name, log in logs.items()}
            assert [commands[name].returncode for name in NAMES] == [1, 0], said
            assert "bad v2 is rolled back: it does worse" in said["bad"]
            assert "step 2" not in said["bad"]
            assert ("step 1" in said["equal"]) != has_kills
            wait_until(
                lambda: platform.next_versions() == {("bad", "v1"), ("equal", "v2")},
                "calls to the remaining versions alone",
            )
            shown = ask(last.url, "/services/equal/traffic", headers=last.headers)
            assert shown["canary"]["phase"] == "promoted"

    assert platform.answers.keys() == {200, 500}
    assert platform.answers[500] == platform.planted
