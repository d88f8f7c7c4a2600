"""Programs that call the service, with the library or with /route and /report."""

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from types import SimpleNamespace

import msgspec

from registry.client.asking.transport import ReplicaResponse
from registry.client.calling.attempts import Attempts
from registry.client.calling.calls import Calls
from registry.client.calling.reporter import Reporter
from registry.client.calling.trials import Trials
from registry.client.errors import NoInstance
from registry.client.listing import listed_in
from registry.client.picking.outcomes import outcome_of
from registry.client.watching.mirror import Mirror
from registry.client.watching.view import Freshness, View
from registry.errors import NoAvailableInstance, UnknownService
from registry.node.routing import Routing
from registry.routing.picks.request import PickRequest
from registry.selection.results import key_hash_of
from tests.programs.canaries.replicas import post
from tests.programs.canaries.scenario import SERVICE, Reporting, Request, Scenario, Try

_RELEASED_COUNTS = {"ok", "slow", "error", "unanswered", "timeout", "connect_error"}
_RELEASED_FIELDS = {"service", "instance", "sample_ms", *_RELEASED_COUNTS}


class Caller:
    """One process. ``serve`` says how a host will answer a request."""

    # Whether its reports of picks have the optional field.
    sends_key_hash = False

    def __init__(
        self,
        number: int,
        scenario: Scenario,
        replica: Routing,
        serve: Callable[[Request, str], Try],
    ) -> None:
        self._name = f"caller-{number}"
        self._reporting = scenario.callers[number]
        self._scenario = scenario
        self._replica = replica
        self._serve = serve
        self.view = View(SERVICE, Freshness(), lambda _: None)
        self.reporter = reporter = Reporter(self)
        reporter.is_followed = lambda _: self._reporting is Reporting.LIBRARY
        self.reports = 0
        replica.callers.append(self)
        trials = Trials(self, reporter, time.monotonic)
        self._calls = Calls(SimpleNamespace(misses=set()), reporter, trials)

    def show(self, mirror: Mirror) -> None:
        """Update the view, as the library's feed does."""
        self.reporter.hurry([SERVICE])
        entries, half_open = mirror.entries(SERVICE), mirror.half_open(SERVICE)
        if len(half_open) != len(self.view.half_open):
            self.view.half_open_s = time.monotonic()
        self.view.half_open = half_open
        self.view.update(listed_in(entries), mirror.routing(SERVICE), entries)

    async def report(
        self, path: str, body: dict | None, **_: object
    ) -> ReplicaResponse:
        """Stand in for the library's ``Asker``."""
        self.reports += 1
        if self._reporting is Reporting.RELEASED and body:
            body = _as_released(msgspec.to_builtins(body))
        return ReplicaResponse("", 200, post(self._replica, self._name, path, body))

    async def call(self, request: Request, key: str) -> None:
        """Make one call, with its retries."""
        with suppress(TimeoutError, NoInstance, NoAvailableInstance, UnknownService):
            if self._reporting in (Reporting.LIBRARY, Reporting.RELEASED):
                await self._call_by_library(request, key)
            else:
                await self._call_by_pick(request, key)

    async def _call_by_library(self, request: Request, key: str) -> None:
        self._calls.start()
        left_s, gives_up = self._scenario.patience_s, self._scenario.gives_up
        attempts = Attempts(
            self._calls,
            self.view,
            {"key": key} if key else {},
            "GET",
            {},
            connect_s=None,
            answer_s=None if gives_up else left_s,
        )
        async with asyncio.timeout(None) as limit, attempts:
            is_repeated = True
            while is_repeated:
                answer = self._serve(request, attempts.call.instance.host)
                # Only a late answer gets a timer, which saves much CPU.
                if gives_up and answer.takes_s > left_s:
                    limit.reschedule(time.monotonic() + left_s)
                    await asyncio.Future()
                failure = await _failure_of(answer, left_s)
                left_s -= answer.takes_s
                if failure:
                    is_repeated = attempts.failed(failure)
                else:
                    is_repeated = attempts.answered(answer.status)

    async def _call_by_pick(self, request: Request, key: str) -> None:
        picked = self._replica.picker.pick(PickRequest(SERVICE, key=key))
        began_s = time.monotonic()
        host = picked.instance.registration.host
        answer = self._serve(request, host)
        failure = await _failure_of(answer, self._scenario.patience_s)
        body = {"service": SERVICE, "instance": f"{host}:80"}
        body["outcome"] = failure or "success"
        if picked.lease:
            body["pick"] = picked.lease.pick
        if key and self.sends_key_hash:
            body["key_hash"] = key_hash_of(key)
        if not failure:
            body["status"] = answer.status
        if self._reporting is Reporting.SINGLE:
            body["latency_ms"] = (time.monotonic() - began_s) * 1000
        await self.report("/report", body)


async def _failure_of(answer: Try, limit_s: float) -> str:
    """Wait for the answer. If none comes, return the outcome."""
    await asyncio.sleep(min(answer.takes_s, limit_s))
    error = TimeoutError if answer.takes_s > limit_s else answer.error
    return outcome_of(error()) if error else ""


def _as_released(body: dict) -> dict:
    if "pick" in body:
        return {"pick": body["pick"], "outcome": body["outcome"]}
    reports = [
        {name: value for name, value in one.items() if name in _RELEASED_FIELDS}
        for one in body["reports"]
        if any(map(one.get, _RELEASED_COUNTS))
    ]
    return {"reports": reports}
