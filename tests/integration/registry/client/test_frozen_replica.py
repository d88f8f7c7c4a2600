"""Failing and overdue calls make a client ask another replica."""

import asyncio
import time
from contextlib import suppress

import pytest

from bench.launchers.deadlines import expect_within
from registry.client import AsyncRegistry
from tests.support.fakes.scripted_registry import instance, reset, scripted_registry
from tests.support.services.calling import Service, publish
from tests.support.until import until

pytestmark = [pytest.mark.slow, pytest.mark.realtime]


async def test_failing_calls_leave_a_frozen_replica_without_a_storm():
    async def call():
        with suppress(ConnectionRefusedError):
            async with client.call("shop") as picked:
                if picked.port == 1:
                    raise ConnectionRefusedError
        return picked.port

    async with (
        scripted_registry() as one,
        scripted_registry() as other,
        AsyncRegistry([one.url, other.url]) as client,
    ):
        for replica in (one, other):
            publish(replica, "shop", Service(port=1))
        await client.calls.view("shop")
        frozen, working = (one, other) if one.asked else (other, one)
        await (await frozen.stream()).send(reset(), instance("shop", 1), at=7)
        frozen.delays["GET /services/shop"] = 60
        publish(working, "shop", Service(port=2))
        began_s = time.monotonic()
        async with asyncio.timeout(20):
            while await call() == 1:
                await asyncio.sleep(0.01)
        took_s = time.monotonic() - began_s
        await working.stream()

        assert working.asked.count("GET /services/shop") <= 1 + took_s // 3
    expect_within(5.0, took_s, "the move")


async def test_call_that_hangs_makes_the_client_read_the_list_again():
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as client:
        publish(replica, "shop", Service(port=1))
        view = await client.calls.view("shop")
        await (await replica.stream()).send(reset(), instance("shop", 1), at=7)
        publish(replica, "shop", Service(port=2))
        began_s = time.monotonic()
        async with client.call("shop"):
            await until(lambda: view.pick().port == 2)
        took_s = time.monotonic() - began_s
    expect_within(4.0, took_s, "the move")
