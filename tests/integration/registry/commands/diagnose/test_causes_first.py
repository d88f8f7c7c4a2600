"""Commands begin with the likely cause. A pipe keeps its lines and their order."""

import re
from contextlib import asynccontextmanager
from unittest import mock

import pytest

from registry.state.catalog.commands import CallCounts, NoteTraffic
from tests.support.api.crowds import read, run, serving
from tests.support.api.key_store import gate_with
from tests.support.api.noted_callers import note_callers, note_traffic
from tests.support.api.tokens import by
from tests.support.paced_calls import slowing_rounds

pytestmark = pytest.mark.slow

CAUSE = "shop probably fails because stock fails: 50 % of its calls to stock fail"


@asynccontextmanager
async def failing_shop(**options):
    async with serving(**options) as api:
        pairs = [("web", "shop"), ("shop", "stock")]
        for _, name in pairs:
            await api.add(name, headers=by("ops") if options else None)
        await note_callers(api, pairs)
        for pair in pairs:
            await note_traffic(api, *pair, per_second=9, error_ratio=0.5, median_ms=5)
        with mock.patch(
            "registry.diagnosis.service_states.likely_causes.COMPLETE_MS", 0
        ):
            yield api


@pytest.mark.parametrize("command", ["why shop", "doctor", "services"])
async def test_a_terminal_begins_with_the_cause_and_a_pipe_has_it_on_stderr(command):
    async with failing_shop() as api:
        piped = await run(api, *command.split())
        with mock.patch("click.testing._NamedTextIOWrapper.isatty", return_value=True):
            shown = await run(api, *command.split())

    assert piped.stderr.startswith(CAUSE)
    assert "because" not in piped.stdout
    assert CAUSE in " ".join(shown.stdout.split()[:20])
    if command != "why shop":
        assert re.findall(r"(\w+) is degraded: ", shown.stdout) == ["stock", "shop"]
    if command == "doctor":
        assert re.findall(r"(\w+) is degraded: ", piped.stdout) == ["shop", "stock"]


async def test_no_response_names_a_cause_that_the_client_may_not_see():
    async with failing_shop(gate=gate_with('discover = ["shop"]')) as api:
        for path in ("/states", "/services/shop/state", "/why?q=shop"):
            found = str(await read(api, path, by("guest")))

            assert "because a service that your token may not discover" in found
            assert "stock" not in found


async def in_terminal(api, command):
    with mock.patch("click.testing._NamedTextIOWrapper.isatty", return_value=True):
        return " ".join((await run(api, *command.split())).stdout.split())


async def test_commands_say_that_a_chain_is_slow_and_a_pipe_keeps_its_lines():
    async with serving() as api:
        await api.add("shop"), await api.add("stock")
        await note_callers(api, [("shop", "stock")])
        before = await run(api, "why", "shop")
        assert "last minute: no completed call" in await in_terminal(api, "why shop")
        now_ms = api.context.clock.wall_ms()
        for one in slowing_rounds(now_ms, ["web>shop", "shop>stock"]):
            await api.cases.propose(one)

        for command in ("why shop", "doctor", "services"):
            shown = await in_terminal(api, command)
            assert shown.startswith("shop is probably slow because stock is slow")
            assert "p95 1.8 s, usually 15 ms" in shown
        assert "1 listed" not in await in_terminal(api, "services --troubled")
        why, doctor = await run(api, "why", "shop"), await run(api, "doctor")
        shown = await in_terminal(api, "why shop")

    assert "last minute: 2 calls/s, 0% errors, p95 1.8 s; a call is overdue" in shown
    assert why.stdout == before.stdout
    assert "shop is healthy, but slow" in why.stderr
    assert doctor.exit_code == 0
    assert "- 2 services are slow" in doctor.stdout


@pytest.mark.parametrize("command", ["why shop", "doctor"])
async def test_only_a_terminal_names_the_commonest_result(command):
    async with serving() as api:
        await api.add("shop")
        counts = CallCounts(("shop", "itself", "web"), 10_000, 10, 5)
        counts.results = {"500": 4, "refused": 1}
        at_ms = api.context.clock.wall_ms()
        await api.cases.propose(NoteTraffic(items=(counts,), at_ms=at_ms))

        shown = await in_terminal(api, command)
        piped = await run(api, *command.split())

    assert "50 % of the reported calls fail (most often: status 500)" in shown
    assert "50 % of the reported calls fail\n" in piped.output
