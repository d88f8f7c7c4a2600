"""Commands begin with the likely cause. A pipe keeps its lines and their order."""

import re
from contextlib import asynccontextmanager
from unittest import mock

import pytest

from tests.support.api.crowds import read, run, serving
from tests.support.api.key_store import gate_with
from tests.support.api.noted_callers import note_callers, note_traffic
from tests.support.api.tokens import by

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
