"""When the library asks for the permit for a trial call, and which call uses it."""

import json
from contextlib import suppress
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from registry.client import Instance, Refused
from registry.client.calling.calls import Calls
from registry.client.calling.trials import Trials
from registry.client.listing import Entry, Routing
from registry.client.watching.view import Freshness, View
from registry.routing.outcomes.counting import OK, counts_of
from registry.state.catalog.policies.policy import DEFAULT, Policy, Route, Share, Subset

GOOD = Instance(service_id="1", host="shop", port=1, version="v1", zone="a")
TRIED = Instance(service_id="2", host="shop", port=2, version="v2", zone="b")
PERMIT = {"pick": "p", "host": "shop", "port": 2, "lease_ms": 3_000}
ASK = "/route/shop/trial?instance=shop%3A2"


class Client:
    def __init__(self, policy: Policy = DEFAULT, answer: object = PERMIT) -> None:
        self.now_s, self.answer = 0.0, answer
        self.sent: list[object] = []
        self.reports: list[dict[str, Any]] = []
        self.view = View("shop", Freshness(), lambda _: None)
        entries = [Entry(GOOD), Entry(TRIED, False, "half_open")]
        self.view.update((GOOD,), Routing(policy, entries))
        self.view.half_open = (TRIED,)
        self.reporter = Mock()
        self.trials = Trials(Mock(report=self._post), self.reporter, lambda: self.now_s)
        self.calls = Calls(Mock(), self.reporter, self.trials)

    async def _post(self, path: str, body: Any, **_: object) -> object:
        self.sent.append(body["outcome"] if body else path)
        self.reports += [body] if body else []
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


@pytest.mark.parametrize("burst", [1, 3])
@pytest.mark.parametrize("gap_s", [4, 5, 30])
async def test_a_quiet_client_lets_others_go_first_and_then_asks_just_in_time(
    gap_s: int, burst: int
) -> None:
    client, ports = Client(), []
    for _ in range(7):
        began_s = client.now_s
        for _ in range(gap_s):
            await client.trials.send_next()
            client.now_s += 1
        client.now_s = began_s
        ports.append(client.call(gap_s=gap_s))
        for _ in range(burst - 1):
            client.call()
    assert ports == [1, 1, 1, 1, 2, 2, 2]

    client.sent.clear()
    for _ in range(100):
        client.now_s += 1
        await client.trials.send_next()
    assert client.sent.count(ASK) <= 2


async def test_caller_in_a_zone_without_instances_makes_trial_calls() -> None:
    assert await Client().ports(2, zone="c") == [1, 2]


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


async def test_a_cancelled_trial_call_is_not_reported() -> None:
    client = Client()

    assert await client.ports(2, "cancelled") == [1, 2]
    assert client.sent == [ASK]


async def test_closing_leaves_the_last_outcome_to_the_reporter() -> None:
    client = Client()
    await client.ports(1)
    client.call("reset")
    await client.calls.close()

    assert client.reporter.count.call_args.args == ("shop", "shop:2", "reset")


@pytest.mark.parametrize(("answer", "asks"), [({}, 4), (Refused("not found"), 1)])
async def test_requests_without_a_permit_stay_rare_even_if_breakers_flap(
    answer: object, asks: int
) -> None:
    client = Client(answer=answer)
    for number in range(70):
        client.view.half_open = (TRIED, *_retired(number % 2))
        assert await client.ports(1, gap_s=0.1) == [1]

    assert len(client.sent) == asks


async def test_an_instance_gets_one_trial_call_of_a_client_at_a_time() -> None:
    client = Client()
    await client.ports(1)
    with client.calls.made(client.view) as call:
        assert call.instance == TRIED
        assert await client.ports(3, gap_s=1.0) == [1, 1, 1]


async def test_a_trial_call_that_outlasts_its_lease_is_reported_by_address() -> None:
    client = Client()
    await client.ports(1)
    with suppress(TimeoutError), client.calls.made(client.view, slow_s=60):
        client.now_s += 10
        raise TimeoutError

    assert client.reporter.count.call_args.args == ("shop", "shop:2", "timeout")


async def test_a_slow_trial_call_is_reported_as_slow() -> None:
    client = Client()
    await client.ports(1)
    client.call(slow_s=-1.0)

    assert client.reporter.count.call_args.args == ("shop", "shop:2", "success")
    assert client.reporter.count.call_args.kwargs["is_slow"]


async def test_a_long_trial_call_within_the_callers_limit_is_not_slow() -> None:
    client = Client()
    await client.ports(1)
    with client.calls.made(client.view, slow_s=30.0) as call:
        call.began_s -= 3.0
    await client.trials.send_next()

    (report,) = client.reports
    latency_ms, settings = report.get("latency_ms", 0), DEFAULT.breaker
    counts = counts_of("success", status=0, latency_ms=latency_ms, settings=settings)
    assert (report["outcome"], counts) == ("success", OK)


def test_a_call_looks_at_few_of_many_half_open_instances() -> None:
    client, is_suitable = Client(), Mock(return_value=False)
    client.view.half_open, client.view.called_s = _retired(100), 0.0
    for _ in range(50):
        client.trials.take(client.view, is_suitable)

    assert is_suitable.call_count == 50 * 10
    assert len({call.args[0].port for call in is_suitable.call_args_list}) > 50


def _retired(count: int) -> tuple[Instance, ...]:
    return tuple(
        Instance(service_id=f"old-{n}", host="old", port=n) for n in range(count)
    )
