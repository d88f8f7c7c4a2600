"""Which bad calls through Envoy count against their instance."""

from itertools import product
from unittest.mock import AsyncMock, Mock

import pytest

from bench.fakes.access_logs import entry
from bench.fakes.clock import FakeClock
from registry.limits.budgets.pacer import Pacer
from registry.protocols.xds.grpc.log_entries import call_in
from registry.protocols.xds.grpc.log_sums import LogSums
from registry.state.catalog.policies.policy import (
    BreakerSettings,
    Policy,
    Route,
    Share,
    Subset,
)

GIVEN_UP = {"status": 0, "took_s": 3, "time_to_last_upstream_rx_byte": None}
STREAM = GIVEN_UP | {"status": 200}
IN_BODY = STREAM | {"length": 9}
SLOW = {"took_s": 2.5, "time_to_first_upstream_rx_byte": {"seconds": 3}}
FAILED = {"status": 500}
SPLIT = (Route(split=tuple(Share(Subset(version=v), 50) for v in ("v1", "v2"))),)


class Gateway:
    def __init__(self, strategy="round_robin", routes=(), **breaker):
        self.clock = FakeClock()
        policy = Policy(routes=routes, breaker=BreakerSettings(**breaker))
        self._context = Mock(clock=self.clock)
        self._context.catalog.policies.in_force.return_value = policy
        self._context.config.load_balancing.strategy = strategy
        self.traffic = []
        seen = AsyncMock(return_value=Mock(shown=self.traffic))
        self._context.versions.last_minute.of_instances = seen
        self._sums = LogSums(self._context, Pacer().lane("test"))

    async def call(
        self, at="a", path="/cart/7", took_s=0.014, length=0, by="", **fields
    ):
        """Log a call that ends now. Return whether it counts against its instance."""
        logged = entry(f"shop {at}:80", **fields)
        logged.request.path, logged.request.forwarded_for = path, by
        logged.common_properties.duration.FromMilliseconds(int(took_s * 1_000))
        if fields.get("key") and by:  # As on a sticky route.
            logged.request.request_headers["x-registry-split"] = "7"
        if length:
            logged.response.response_headers["content-length"] = str(length)
        # An early hang-up flushes the sum.
        calls = [call_in(one, 0) for one in (logged, entry(f"shop {at}:80", 0))]
        self._context.reports.report.reset_mock()
        await self._sums.add(("gateway", "", ""), "shop", calls)
        self.last = one = self._context.reports.report.mock_calls[0].args[0][0]
        return bool(one.outcome) or one.error + one.timeout + one.hung > one.excused


CALLS = {
    "no headers": (GIVEN_UP, True),
    "another id": (GIVEN_UP | {"path": "/cart/a81f"}, True),
    "half a body": (IN_BODY, True),
    "early hang-up": (GIVEN_UP | {"took_s": 0.9}, False),
    "stalled upload": (GIVEN_UP | {"time_to_last_upstream_tx_byte": None}, False),
    "slow upload": (
        GIVEN_UP | {"time_to_last_upstream_tx_byte": {"seconds": 3}},
        False,
    ),
    "slow reader": (IN_BODY | {"upstream_wire_bytes_received": 40_000}, False),
    "slow path": (GIVEN_UP | {"path": "/export"}, False),
    "unknown path": (GIVEN_UP | {"path": "/poll"}, False),
    "unknown query": (GIVEN_UP | {"path": "/cart/7?wait"}, False),
}


@pytest.mark.parametrize("case", CALLS)
async def test_given_up_call_at_a_quiet_service(case):
    gateway, (call, has_hung) = Gateway(), CALLS[case]
    await gateway.call()
    await gateway.call(path="/export", took_s=4)
    await gateway.call(path="/poll", status=400)
    for _ in range(4):
        gateway.clock.advance(600)
        assert await gateway.call(**call) == has_hung
        assert gateway.last.given_up + gateway.last.hung == 1


async def test_no_call_has_hung_at_an_instance_that_responded_meanwhile():
    gateway = Gateway()
    await gateway.call()
    gateway.clock.advance(2)
    assert [await gateway.call(at, **GIVEN_UP) for at in "ab"] == [False, True]


async def test_service_may_hang_from_its_start():
    assert await Gateway().call(**GIVEN_UP)
    assert not await Gateway().call(**GIVEN_UP | {"took_s": 2})
    assert not await Gateway().call(**GIVEN_UP | {"took_s": 25})


async def test_body_without_a_length_hangs_only_while_it_ends_elsewhere():
    gateway = Gateway()
    await gateway.call("b")
    await gateway.call("b", "/events", **STREAM | {"took_s": 0.02})
    assert await gateway.call(**STREAM)
    assert not await gateway.call(path="/events", **STREAM)
    gateway.clock.advance(4)
    assert not await gateway.call(**STREAM)


async def test_service_with_endless_paths_is_judged():
    gateway = Gateway()
    for letters in product("abc", repeat=4):
        await gateway.call("b", "/users/" + "".join(letters))
        gateway.clock.advance(1)
    for bad in (GIVEN_UP, FAILED):
        assert await gateway.call(path="/users/zoe", **bad)


async def test_path_that_never_worked_is_an_error_without_blame_while_others_work():
    gateway = Gateway()
    await gateway.call("b")
    assert not await gateway.call(path="/crash", **FAILED)
    assert (gateway.last.error, gateway.last.server_errors) == (1, 0)
    assert await gateway.call(**FAILED)
    gateway.clock.advance(60)
    assert await gateway.call(path="/crash", **FAILED)


@pytest.mark.parametrize("gap_s", [4, 30])
@pytest.mark.parametrize("bad", [FAILED, SLOW, GIVEN_UP])
async def test_chosen_keys_count_only_once_good_calls_have_stopped(bad, gap_s):
    gateway = Gateway("consistent_hash")
    for _ in range(2):
        await gateway.call(key="ann")
        gateway.clock.advance(gap_s)
    for key in "uvwxyz":
        assert not await gateway.call(key=key, **bad)
    gateway.clock.advance(60)
    assert await gateway.call(key="ann", **bad)


async def test_keys_excuse_nothing_without_hashing_or_comparing():
    for gateway in (Gateway(), Gateway("consistent_hash", compare=False)):
        await gateway.call(key="ann")
        assert await gateway.call(key="bob", **FAILED)


@pytest.mark.parametrize("bad", [FAILED, GIVEN_UP])
async def test_replica_that_knows_no_path_trusts_successes_at_other_replicas(bad):
    gateway = Gateway()
    gateway.traffic.append(Mock(address="a:80", calls=9, errors=4, given_up=4))
    assert [await gateway.call(at, **bad) for at in "ab"] == [False, False]
    gateway.traffic[0].calls = 8
    gateway.clock.advance(2)
    assert await gateway.call(**bad)


async def test_failures_of_one_client_count_only_once_the_others_stop_succeeding():
    gateway = Gateway()

    async def blames(at="a", by="eve"):
        """Return whether a failure counts for the breaker, and for a page."""
        return await gateway.call(at, by=by, **FAILED), gateway.last.server_errors

    await gateway.call(by="ann")
    await gateway.call(by="eve")
    assert [await blames(), await blames()] == [(True, 1), (False, 0)]
    assert [await blames("b"), await blames("b")] == [(True, 0)] * 2
    assert [await blames(by="bob"), await blames()] == [(True, 1)] * 2
    gateway.clock.advance(60)
    assert await blames() == (True, 1)


@pytest.mark.parametrize("bad", [FAILED, SLOW, GIVEN_UP])
async def test_keys_that_choose_a_version_eject_no_working_instance(bad):
    gateway = Gateway(routes=SPLIT)
    await gateway.call(key="ann", by="ann")
    gateway.clock.advance(4)
    for key in "uvwxyz":
        assert not await gateway.call(key=key, by=key, **bad)
    gateway.clock.advance(60)
    assert await gateway.call(key="ann", by="ann", **bad)


async def test_flood_from_one_network_is_compared_as_one_key_within_a_quota():
    gateway, compared, timed = Gateway(routes=SPLIT), [], 0
    for user in ("ann", "bob", "cyd"):
        await gateway.call(key=user, by=user)
    for number in range(20):
        await gateway.call(key=str(number), by=f"2001:db8:0:{number}::1")
        assert gateway.last.ok == 1
        compared += gateway.last.first_tries
        timed += len(gateway.last.sample_ms)
    assert (len(compared), timed, len({one.key_hash for one in compared})) == (7, 7, 1)

    gateway.clock.advance(30)  # The others have left.
    for _ in range(20):
        await gateway.call(key="eve", by="2001:db8::1")
        assert gateway.last.first_tries
