"""What the library tells a replica for the comparison of versions."""

import asyncio
import time
from collections import Counter
from contextlib import suppress
from unittest.mock import Mock

import anyio
import msgspec
import pytest
from aiohttp import ClientResponseError
from greenlet import GreenletExit

from registry.client.asking.transport import ReplicaResponse
from registry.client.calling.calls import Calls
from registry.client.calling.reporter import MAX_INSTANCES, FirstTry, Reporter
from registry.client.calling.trials import Permit, Trials
from registry.client.listing import Routing
from registry.client.picking.avoidance import HANGS_S
from registry.client.watching.view import Freshness, View
from registry.protocols.native.endpoints.report import MAX_BODY_BYTES
from registry.protocols.native.messages import report_rules
from registry.selection.results import GROUPS, key_hash_of
from registry.selection.routes import points_of
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from tests.unit.registry.client.instances import instances, view_of

TWO_VERSIONS = (*instances(2, version="v1"), instances(3, version="v2")[2])
OWN = Policy(breaker=BreakerSettings(error_statuses=("404",), ignore_statuses=("503",)))
GIVEN_UP = {"first": 1, "given_up": 1}


class Client:
    def __init__(self, listed=TWO_VERSIONS, policy=None):
        self.view, self.reports = view_of(listed), []
        if policy:
            self.view.update(listed, Routing.of(listed, policy))
        self.reporter = Reporter(self)
        self.trials = Trials(self, self.reporter)
        self.calls = Calls(Mock(), self.reporter, self.trials)
        self.reporter.start()

    async def report(self, _path, body, **_):
        sent = msgspec.json.encode(body)
        assert len(sent) <= MAX_BODY_BYTES
        self.reports += report_rules.parsed(report_rules.documents(sent, ""))
        return ReplicaResponse("", 202, b"{}")

    def call(self, error=None, status=0, waited_s=1, **choice):
        expected = [type(error)] if error else []
        with suppress(*expected), self.calls.made(self.view, **choice) as call:
            call.began_s -= waited_s
            if status:
                call.answered(status)
            if error:
                raise error
        return call.instance.address

    def look(self):
        """Report the calls that still wait, as the timer does."""
        self.calls._report_s = 0
        self.calls._find_late(time.monotonic())

    async def sums(self):
        await self.reporter.close()
        sums = Counter()
        for one in self.reports:
            sums.update(ok=one.ok, error=one.error, timeout=one.timeout)
            sums.update(ignored=one.ignored)
            for tries in one.first_tries:
                sums.update(first=tries.calls, failed=tries.errors)
                sums.update(given_up=tries.given_up, client=tries.client_errors)
        return dict(+sums)


@pytest.mark.parametrize(
    ("policy", "status", "sums"),
    [
        (None, 404, {"ok": 1, "first": 1, "client": 1}),
        (None, 429, {"first": 1, "client": 1}),
        (None, 501, {"ignored": 1}),
        (None, 503, {"error": 1, "first": 1, "failed": 1}),
        (OWN, 404, {"error": 1, "first": 1, "failed": 1}),
        (OWN, 500, {"ok": 1, "first": 1, "client": 1}),
        (OWN, 503, {"ignored": 1}),
    ],
)
async def test_the_policy_says_what_a_status_means(policy, status, sums):
    for end in (
        {"status": status},
        {"error": ClientResponseError(Mock(), (), status=status)},
    ):
        client = Client(policy=policy)
        client.call(**end)
        assert await client.sums() == sums


def test_statuses_do_not_change_where_a_key_is_retried():
    listed = instances(5)
    plain, own = view_of(listed), view_of(listed)
    own.update(listed, Routing.of(listed, OWN))

    for key in "abcdefgh":
        choice = {"policy": "consistent_hash", "key": key}
        choice["exclude"] = [plain.pick(**choice).address]
        assert own.pick(**choice) == plain.pick(**choice)


async def test_after_a_failover_the_policy_of_the_called_service_counts():
    client = Client((), Policy(failover=("spare",)))
    spare = View("spare", Freshness(), lambda _: None)
    spare.update(TWO_VERSIONS, Routing.of(TWO_VERSIONS, OWN))
    client.view.standbys = (spare,)
    client.call(status=404)

    assert (await client.sums())["error"] == 1
    assert client.reports[0].server_errors == 0


@pytest.mark.parametrize(
    ("end", "sums"),
    [
        ({"error": asyncio.CancelledError()}, GIVEN_UP),
        ({"error": GreenletExit()}, GIVEN_UP),
        ({"error": TimeoutError()}, {"timeout": 1, "first": 1, "failed": 1}),
        ({"error": asyncio.CancelledError(), "waited_s": -60}, {}),
        ({"error": asyncio.CancelledError(), "status": 200}, {"ok": 1, "first": 1}),
        ({"error": GeneratorExit()}, {}),
        ({"error": KeyError()}, {}),
    ],
)
async def test_only_a_cancelled_wait_for_the_answer_is_given_up(end, sums):
    client = Client()
    client.call(**end)
    assert await client.sums() == sums


async def test_time_limits_around_a_call_give_it_up():
    client = Client()

    async def hang():
        with client.calls.made(client.view) as call:
            call.began_s -= 1
            await asyncio.Event().wait()

    with suppress(TimeoutError):
        await asyncio.wait_for(hang(), 0.001)
    with anyio.move_on_after(0.001):
        await hang()
    assert await client.sums() == {"first": 2, "given_up": 2}


@pytest.mark.parametrize(("status", "sums"), [(0, GIVEN_UP), (200, {})])
async def test_a_call_that_hangs_counts_once_but_a_stream_does_not(status, sums):
    client = Client()
    with client.calls.made(client.view) as call:
        call.began_s -= HANGS_S
        if status:
            call.answered(status)
        for _ in range(2):
            client.look()
        assert await client.sums() == sums


@pytest.mark.parametrize(
    ("error", "more"),
    [
        (None, {"ok": 1}),
        (asyncio.CancelledError, {}),
        (TimeoutError, {"timeout": 1, "first": 2, "failed": 1}),
    ],
)
async def test_a_call_that_has_hung_counts_again_only_if_it_fails(error, more):
    client = Client()
    with suppress(error), client.calls.made(client.view) as call:
        call.began_s -= HANGS_S
        client.look()
        if error:
            raise error

    assert await client.sums() == GIVEN_UP | more


async def test_a_retry_is_no_first_try_but_a_standing_exclusion_is():
    client, own = Client(), TWO_VERSIONS[0].address
    tried = client.call(ConnectionResetError(), exclude=[own])
    client.call(ConnectionResetError(), exclude=[own, tried])
    client.call(exclude=[own, tried])

    assert await client.sums() == {"ok": 1, "error": 2, "first": 2, "failed": 1}


@pytest.mark.parametrize("listed", [TWO_VERSIONS, instances(2)])
async def test_the_group_of_a_key_is_sent_only_with_several_versions(listed):
    client = Client(listed)
    client.call(key="ann")
    await client.sums()

    (tries,) = client.reports[0].first_tries
    expected = (23, 1) if listed is TWO_VERSIONS else (None, 0)
    assert (tries.key_hash, len(tries.sample_ms)) == expected


def test_the_keys_of_a_canary_fall_into_all_groups():
    point_of = points_of("shop", b"split")
    keys = [key for key in map(str, range(5_000)) if point_of(key) >= 90]
    assert set(map(key_hash_of, keys)) == set(range(1, GROUPS + 1))


async def test_trial_calls_count_like_others():
    client, forever_s = Client(), float("inf")
    client.trials.take(client.view, bool)
    client.view.half_open = TWO_VERSIONS[:1]
    permit = Permit(TWO_VERSIONS[0], "p", "", forever_s, forever_s)
    client.trials.take = lambda *_: permit
    client.call(status=404, key="ann")
    await client.trials.send_next()
    by_pick = client.reports.pop()
    client.call(asyncio.CancelledError())

    assert (by_pick.status, by_pick.key_hash) == (404, key_hash_of("ann"))
    assert await client.sums() == GIVEN_UP


@pytest.mark.slow
async def test_the_largest_report_arrives_whole():
    client, calls = Client(), MAX_INSTANCES * GROUPS
    for number in range(calls):
        port, group = divmod(number, GROUPS)
        first = FirstTry("client_error", group + 1, 404)
        client.reporter.count("shop", f"{'h' * 250}:{port}", "success", first=first)

    assert await client.sums() == {"ok": calls, "first": calls, "client": calls}


async def test_calls_to_more_instances_than_fit_a_report_all_arrive():
    client, calls = Client(), report_rules.MAX_REPORTS + 1
    for port in range(calls):
        client.reporter.count("shop", f"a:{port}", "success")

    assert await client.sums() == {"ok": calls}
