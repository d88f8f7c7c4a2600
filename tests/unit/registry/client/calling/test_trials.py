"""When the library asks for the permit for a trial call, and which call uses it."""

import json
from contextlib import suppress
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from registry.catalog.policy import DEFAULT, Policy, Route, Share, Subset
from registry.client import Instance, Refused
from registry.client.calling.calls import Calls
from registry.client.calling.trials import Trials
from registry.client.watching.listing import Entry, Routing
from registry.client.watching.view import Freshness, View

GOOD = Instance(service_id="1", host="shop", port=1, version="v1", zone="a")
TRIED = Instance(service_id="2", host="shop", port=2, version="v2", zone="b")
PERMIT = {"pick": "p", "host": "shop", "port": 2, "lease_ms": 3_000}
ASK = "/route/shop/trial?instance=shop%3A2"


class Client:
    def __init__(self, policy: Policy = DEFAULT, answer: object = PERMIT) -> None:
        self.now_s, self.answer = 0.0, answer
        self.sent: list[object] = []
        self.view = View("shop", Freshness(), lambda _: None)
        entries = [Entry(GOOD), Entry(TRIED, False, "half_open")]
        self.view.update((GOOD,), Routing(policy, entries))
        self.view.half_open = (TRIED,)
        self.reporter = Mock()
        self.trials = Trials(Mock(report=self._post), self.reporter, lambda: self.now_s)
        self.calls = Calls(Mock(), self.reporter, self.trials)

    async def _post(self, path: str, body: Any, **_: object) -> object:
        self.sent.append(body["outcome"] if body else path)
        if isinstance(self.answer, Exception):
            raise self.answer
        return SimpleNamespace(url="u", body=json.dumps(self.answer).encode())

    def call(self, outcome: str = "", *, gap_s: float = 0.0, **choice: Any) -> int:
        self.now_s += gap_s
        self.view.called_s = self.now_s - gap_s
        with self.calls.made(self.view, **choice) as call:
            call.outcome = outcome
        return call.instance.port

    async def ports(self, count: int, outcome: str = "", **more: Any) -> list[int]:
        found = []
        for _ in range(count):
            found.append(self.call(outcome, **more))
            for _ in range(2):
                with suppress(Refused):
                    await self.trials.send_next()
        return found


def canary(pct: float) -> Policy:
    split = Share(Subset(version="v1"), 100 - pct), Share(Subset(version="v2"), pct)
    return Policy(routes=(Route(split=split),))


@pytest.mark.parametrize("policy", [DEFAULT, canary(0.1)])
async def test_each_call_after_the_first_is_a_trial_call(policy: Policy) -> None:
    client = Client(policy)

    assert await client.ports(3, gap_s=1.5) == [1, 2, 2]
    assert client.sent == [ASK, "success", ASK, "success", ASK]
    assert client.reporter.count.call_count == 1


@pytest.mark.parametrize(
    ("policy", "choice"),
    [
        (canary(0), {}),
        (canary(0.1), {"key": "user-7"}),
        (DEFAULT, {"zone": "a"}),
        (DEFAULT, {"policy": "consistent_hash", "key": "user-7"}),
        (DEFAULT, {"exclude": ["shop:9"]}),
        (DEFAULT, {"gap_s": 4.0}),
    ],
)
async def test_other_calls_ask_for_no_permit(policy: Policy, choice: Any) -> None:
    client = Client(policy)

    assert await client.ports(3, **choice) == [1, 1, 1]
    assert client.sent == []


async def test_a_permit_waits_for_a_suitable_call_but_not_for_long() -> None:
    client = Client()
    await client.ports(1)
    assert [client.call(zone="a"), client.call(), client.call()] == [1, 2, 1]
    await client.ports(1)

    assert client.call(gap_s=2.0) == 1


async def test_a_permit_ends_when_the_breaker_opens_again() -> None:
    client = Client()
    await client.ports(1)
    client.view.half_open = ()

    assert client.call() == 1


@pytest.mark.parametrize(("answer", "asks"), [({}, 6), (Refused("not found"), 1)])
async def test_requests_get_rare_without_a_permit(answer: object, asks: int) -> None:
    client = Client(answer=answer)

    assert set(await client.ports(70, gap_s=0.1)) == {1}
    assert client.sent == [ASK] * asks


async def test_a_cancelled_trial_call_is_not_reported() -> None:
    client = Client()

    assert await client.ports(2, "cancelled") == [1, 2]
    assert client.sent == [ASK]


async def test_closing_leaves_the_last_outcome_to_the_reporter() -> None:
    client = Client()
    await client.ports(1)
    client.call("error")
    await client.calls.close()

    assert client.reporter.count.call_args.args == ("shop", "shop:2", "error")
