"""The order of signals and releases in `registry run`, where real ones would race."""

import asyncio
import math
import os
import signal
import subprocess
from collections.abc import Iterator
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from registry.client.asking.asker import now_s
from registry.commands.connect.supervising import election, guarded
from registry.commands.connect.supervising.election import Election, Terms
from registry.commands.connect.supervising.guarded import GuardedProgram
from registry.commands.connect.supervising.program import FORWARDED_SIGNALS, Program
from tests.support.processes.signals import heard
from tests.support.simulation.virtual import virtually
from tests.unit.registry.client.locking.site import TTL_S, Site

LEAD = "leader:db"


@pytest.fixture(autouse=True)
def _handlers() -> Iterator[None]:
    before = {n: signal.getsignal(n) for n in (*FORWARDED_SIGNALS, signal.SIGCHLD)}
    yield
    for number, handler in before.items():
        signal.signal(number, handler)


@pytest.fixture
def sent(monkeypatch) -> list[int]:
    """The signals for a program whose processes never end."""
    numbers: list[int] = []
    monkeypatch.setattr(guarded, "signal_all", lambda _, n: numbers.append(n))
    monkeypatch.setattr(guarded, "groups_of", lambda group: {group})
    monkeypatch.setattr(guarded.Terminal, "find", lambda: None)
    for module in (election, guarded):
        monkeypatch.setattr(module, "now_s", now_s)
    return numbers


async def leader(
    site: Site, *, ttl_s: float = TTL_S, stops_at_loss: bool
) -> tuple[GuardedProgram, asyncio.Task[None]]:
    program = GuardedProgram(["db"], to_all=())
    program._group = 4711
    candidacy = Election("db", program, Terms(Mock(), ttl_s, None, stops_at_loss))
    me = SimpleNamespace(service_id="db-1")
    standing = asyncio.create_task(candidacy.run(site.locks, me))
    await asyncio.sleep(1)
    assert LEAD in site.grants
    return program, standing


@pytest.mark.parametrize("drain_s", [2.0, math.inf])
@virtually
async def test_stop_at_loss_drains_until_the_lead_expires(sent, monkeypatch, drain_s):
    site = Site()
    program, _ = await leader(site, stops_at_loss=True)
    # The lead ends before the answer to the deregistration has arrived.
    monkeypatch.setattr(type(election.DEPARTURES), "holds_signal", True)
    site.break_lock(LEAD)

    await asyncio.sleep(min(drain_s, TTL_S * 2 / 3 - 1.1))
    assert sent == []
    if is_passed_on := drain_s < TTL_S:
        program.received.add(signal.SIGTERM)

    await asyncio.sleep(TTL_S * 3 / 4 - now_s())
    assert sent == ([] if is_passed_on else [signal.SIGTERM, signal.SIGCONT])
    await asyncio.sleep(TTL_S * 9 / 10 - now_s())
    assert sent[-1] == signal.SIGKILL


@pytest.mark.parametrize("survivors", [set(), {4711}], ids=["gone", "surviving"])
@virtually
async def test_the_lead_is_released_only_if_all_processes_are_gone(
    sent, monkeypatch, survivors
):
    site = Site()
    program, standing = await leader(site, ttl_s=60, stops_at_loss=False)
    monkeypatch.setattr(guarded, "groups_of", lambda _: survivors)

    program.ended.set_result(0)
    await standing

    assert sent[0] == signal.SIGTERM
    assert (LEAD in site.grants) == bool(survivors)


async def test_the_exit_code_arrives_although_the_parent_ignored_sigchld():
    class Quick(Program):
        def _spawn(self, environ) -> subprocess.Popen[bytes]:
            process = super()._spawn(environ)
            if hasattr(os, "waitid"):  # On macOS, only from Python 3.13 on.
                os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
            return process

    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    program = Quick(["sh", "-c", "exit 7"])
    try:
        program.start(os.environ)
        await program.ended
    finally:
        asyncio.get_running_loop().remove_signal_handler(signal.SIGCHLD)

    assert program.ended.result() == 7


@pytest.mark.usefixtures("sent")
def test_a_signal_just_before_the_exit_raises_nothing():
    async def supervise() -> None:
        GuardedProgram(["job"], to_all=()).catch_signals()

    with heard():
        asyncio.run(supervise())
        signal.raise_signal(signal.SIGTERM)
