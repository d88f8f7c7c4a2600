"""The options for leases and checks that `register` and `run` share."""

import asyncio

import pytest

from tests.support.command_line import run, unused_url
from tests.support.fakes.scripted_registry import scripted_registry

REGISTER = "register db h 80 --id x {}"
RUN = "run --name db --port 80 {} -- no-such-program"


@pytest.mark.parametrize(
    ("given", "sent"),
    [
        ("--health-endpoint /up --ttl 0", {"health_endpoint": "/up", "ttl_seconds": 0}),
        (
            "--check TCP --timeout 500ms",
            {"check": {"kind": "tcp", "timeout_seconds": 0.5}},
        ),
        (
            "--health-endpoint /up --interval 1m",
            {"health_endpoint": "/up", "check": {"interval_seconds": 60}},
        ),
    ],
)
async def test_register_sends_only_what_was_given(
    given: str, sent: dict[str, object]
) -> None:
    async with scripted_registry() as replica:
        await asyncio.to_thread(run, replica.url, *REGISTER.format(given).split())

    always = {"name": "db", "host": "h", "port": 80, "service_id": "x"}
    assert replica.bodies == [always | sent]


@pytest.mark.parametrize(
    ("line", "told"),
    [
        (REGISTER.format("--interval 5"), "--interval needs a check: add --check=tcp"),
        (REGISTER.format("--check tcp --health-endpoint /up"), "leave out one"),
        (RUN.format("--timeout 5"), "--timeout needs a check"),
        (RUN.format("--check tcp --interval 0"), "--interval"),
        (RUN.format("--ttl 0.5"), "--ttl must be 1 to 2592000 seconds"),
    ],
)
def test_senseless_options_are_refused_at_once(line: str, told: str) -> None:
    result = run(unused_url(), *line.split())

    assert result.exit_code == 2
    assert told in result.stderr
