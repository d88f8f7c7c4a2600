"""The library's background work does not join the trace of the first request.

OpenTelemetry keeps the current span in a context variable, as this test does.
"""

import asyncio
from contextlib import AsyncExitStack, suppress
from contextvars import ContextVar, copy_context

import aiohttp
import pytest

from registry.client import AsyncRegistry, NoInstance, Registry
from tests.support.api.harness import running
from tests.support.until import until

HOST = "127.0.0.1"
TRACE = ContextVar("trace", default="")


@pytest.fixture
def sent(monkeypatch):
    """Each request's line and trace, as an instrumentation of aiohttp sees them."""
    seen, request = [], aiohttp.ClientSession._request

    def instrumented(session, method, url, **options):
        seen.append((f"{method} {url}", TRACE.get()))
        return request(session, method, url, **options)

    monkeypatch.setattr(aiohttp.ClientSession, "_request", instrumented)
    return seen


async def test_no_task_that_outlives_a_request_has_its_trace(tmp_path):
    traces = {}

    def new_task(loop, work, *, context=None, **options):
        task = asyncio.Task(work, loop=loop, context=context, **options)
        traces[task] = (copy_context() if context is None else context).get(TRACE)
        return task

    async with running() as api, AsyncExitStack() as stack:
        client = AsyncRegistry(api.url, cache_dir=str(tmp_path))
        await stack.enter_async_context(client)
        asyncio.get_running_loop().set_task_factory(new_task)
        token = TRACE.set("first")
        await client.keep_registered("shop", host=HOST, port=1, drain_s=0)
        await stack.enter_async_context(client.lock("job"))
        await client.watch("shop")
        async with client.call("shop"):
            pass
        with suppress(NoInstance):
            async with client.call("nowhere"):
                pass
        TRACE.reset(token)

        alive = {t.get_name(): trace for t, trace in traces.items() if not t.done()}
        assert {"registry reports", "registry events", "keep job"} <= alive.keys()
        assert [name for name, trace in alive.items() if trace] == []


async def test_blocking_client_traces_only_the_lookup_that_its_caller_awaits(sent):
    def first_request(client):
        TRACE.set("first")
        with client.call("shop"):
            pass

    async with running() as api:
        body = {"name": "shop", "host": HOST, "port": 1}
        await api.request("POST", "/register", body=body)
        client = Registry(api.url)
        try:
            await asyncio.to_thread(first_request, client)
            await until(lambda: any("report" in line for line, _ in sent))
        finally:
            await asyncio.to_thread(client.close)

    traced = [line for line, trace in sent if trace]
    assert traced
    assert all(line.startswith(f"GET {api.url}/services/shop") for line in traced)
