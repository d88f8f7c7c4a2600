"""People see what the registry finds odd in their requests, and see it once."""

import sys
from unittest.mock import AsyncMock

import pytest

from registry.client import AsyncRegistry
from registry.client.calling.reporter import Reporter
from registry.client.errors import refusal
from tests.support.fakes.scripted_registry import scripted_registry
from tests.support.programs import line, program
from tests.support.until import until

TEXT = "ttl_second is unknown: did you mean ttl_seconds?"
ANSWER = (200, {"service_id": "x", "warnings": [TEXT]})


async def test_each_new_warning_is_logged_once(
    caplog: pytest.LogCaptureFixture,
) -> None:
    listed = {"service_id": "x", "host": "a", "port": 1, "metadata": {"warnings": "["}}
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.answers["POST /register"] = ANSWER
        replica.answers["GET /services/billing"] = (200, {"instances": [listed]})
        for _ in range(3):
            await registry.register("billing", "10.0.0.1", 80)
        assert [one.port for one in await registry.discover("billing")] == [1]
        replica.headers["X-Registry-Warning"] = "zonee is unknown"
        for _ in range(3):
            await registry.discover("billing")

    assert caplog.messages == [
        f"The registry warns about POST /register: {TEXT}",
        "The registry warns about GET /services: zonee is unknown",
    ]


async def test_log_says_once_that_the_token_may_not_report(
    caplog: pytest.LogCaptureFixture,
) -> None:
    asker = AsyncMock()
    asker.report.side_effect = refusal(403, b'{"detail": "it needs report"}')
    reporter = Reporter(asker)
    reporter.start()
    for number in range(1_001):
        reporter.count("shop", f"shop-{number}", "success")
    await reporter.close()

    (told,) = caplog.messages
    assert asker.report.call_count > 1
    assert "it needs report" in told


async def test_log_says_once_that_answers_are_old(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with scripted_registry() as replica, AsyncRegistry(replica.url) as registry:
        replica.headers["X-Registry-Age-Ms"] = "61000"
        for _ in range(3):
            await registry.discover("billing")

    (told,) = caplog.messages
    assert told.startswith("The registry's answers may be 61 s old")


@pytest.mark.slow
async def test_commands_show_the_warnings_of_a_registration() -> None:
    registry = (sys.executable, "-m", "registry")
    async with scripted_registry() as replica:
        replica.answers["POST /register"] = ANSWER
        to = ("--url", replica.url)
        async with program(*registry, "register", "web", "a", "80", *to) as process:
            assert await line(process) == f"registry: {TEXT}"
        port = replica.url.rpartition(":")[2]  # It takes connections already.
        options = ("run", "--name", "web", "--port", port, *to, "--", "sleep", "60")
        async with program(*registry, *options) as process:
            assert "another program has port" in await line(process)
            assert (await line(process)).endswith(TEXT)
            await until(lambda: "POST /register" in replica.asked)
