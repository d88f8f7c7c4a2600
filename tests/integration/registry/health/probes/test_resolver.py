"""Names are looked up once at a time, remembered, and delay no other checks."""

import asyncio
import os
import resource
import subprocess
import sys

import pytest

from bench.fakes.clock import FakeClock
from bench.launchers.ports import refusing_port
from registry.health.networks import NetworkRules
from registry.health.probes import resolver
from registry.health.probes.causes import NotReached
from registry.health.probes.resolver import (
    LEAST_KEPT_S,
    MAX_KEPT_S,
    RENEW_EVERY_S,
    STALE_KEPT_S,
    Resolution,
    Resolver,
)
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.names import NameServer
from tests.support.until import STEP_DEADLINE_S, WAIT_S

OPEN = NetworkRules(allow=(), deny=())


async def test_concurrent_checks_share_one_look_up() -> None:
    clock = FakeClock()
    async with NameServer({"web.example": "127.0.0.1"}) as names:
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        answers = await asyncio.gather(
            *(found.addresses("web.example") for _ in range(100))
        )
        clock.advance(59.0)
        await found.addresses("WEB.example")

        assert set(answers) == {("127.0.0.1",)}
        assert names.asked_for("web.example") == 1
        await found.close()


async def test_name_with_a_final_dot_gets_no_search_domain(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("LOCALDOMAIN", "corp.example")
    async with NameServer({"db.corp.example": "127.0.0.2"}) as names:
        found = Resolver(OPEN, nameservers=names.at)
        assert await found.addresses("db") == ("127.0.0.2",)
        with pytest.raises(NotReached):
            await found.addresses("db.")
        assert "127.0.0.1" in await found.addresses("shop.localhost.")
        await found.close()


async def test_an_expired_name_is_looked_up_whatever_its_ttl() -> None:
    clock = FakeClock()
    async with NameServer() as names:
        names.ttl_s = 600
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        for number in range(1, 7):
            names.table["web.example"] = address = f"127.0.0.{number}"
            found.expire("Web.example")
            # A slow answer comes with the next use.
            while await found.addresses("web.example") != (address,):
                await asyncio.sleep(0.01)
            clock.advance(RENEW_EVERY_S)
        await found.close()


async def test_a_moved_name_is_found_after_a_minute_whatever_its_ttl() -> None:
    clock = FakeClock()
    async with NameServer() as names:
        names.ttl_s = 600  # As in Docker.
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        answers = asyncio.Queue()
        found.on_answer = lambda _, answer: answers.put_nowait(answer.addresses)
        for number in range(1, 6):
            names.table["web.example"] = address = f"127.0.0.{number}"
            await found.addresses("web.example")
            assert await asyncio.wait_for(answers.get(), WAIT_S) == (address,)
            clock.advance(MAX_KEPT_S)

        assert len(found._former_channels) <= 1  # Each has a thread and its answers.
        await found.close()


async def test_channel_is_not_replaced_while_no_descriptor_is_left() -> None:
    found = Resolver(OPEN)
    channel, found._needs_new_channel = found._dns, True
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        await found._renew_channel()
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)

    assert found._dns is channel  # A new one would not know the name servers.
    await found.close()


async def test_network_rules_apply_at_every_use() -> None:
    async with NameServer({"web.example": "127.9.9.9"}) as names:
        rules = NetworkRules(allow=(), deny=("127.9.0.0/16",))
        found = Resolver(rules, nameservers=names.at)
        for _ in range(2):
            with pytest.raises(NotReached, match=r"address denied: 127\.9\.0\.0/16"):
                await found.addresses("web.example")
        await found.close()


async def test_old_answer_is_used_while_the_name_server_is_silent() -> None:
    clock = FakeClock()
    async with NameServer({"web.example": "127.0.0.1"}) as names:
        names.ttl_s = 0
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        await found.addresses("web.example")
        names.is_silent = True
        clock.advance(LEAST_KEPT_S + 1.0)

        assert await found.addresses("web.example") == ("127.0.0.1",)
        await found.close()


async def test_check_with_an_old_answer_does_not_wait_for_the_name_server() -> None:
    clock = FakeClock()
    async with NameServer({"web.example": "127.0.0.1"}) as names:
        names.ttl_s = 0
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        await found.addresses("web.example")
        names.is_silent = True
        clock.advance(LEAST_KEPT_S + 1.0)
        waiting = asyncio.create_task(found.addresses("new.example"))
        await found.addresses("web.example")

        assert not found.holds_up("web.example")
        assert found.holds_up("NEW.example")
        clock.advance(STALE_KEPT_S)
        assert found.holds_up("web.example")
        await found.close()
        with pytest.raises(NotReached):
            await waiting


async def test_number_of_remembered_names_is_limited() -> None:
    table = {f"n{i}.example": "127.0.0.1" for i in range(5)}
    async with NameServer(table) as names:
        names.ttl_s = 0  # c-ares remembers for the time to live as well
        found = Resolver(OPEN, nameservers=names.at, max_names=3)
        for name in (*table, "n4.example", "n0.example"):
            await found.addresses(name)

        assert [names.asked_for(f"n{i}.example") for i in range(5)] == [2, 1, 1, 1, 1]
        await found.close()


async def test_answer_of_the_hosts_file_is_used_after_a_pause(monkeypatch) -> None:
    # Every deadline has passed at once, as after a pause of the process.
    monkeypatch.setattr(resolver, "LOOKUP_LIMIT_S", 0.0)
    async with NameServer(is_silent=True) as names:
        found = Resolver(OPEN, nameservers=names.at)
        try:
            assert "127.0.0.1" in await found.addresses("localhost")
        finally:
            await found.close()


@pytest.mark.slow
async def test_dead_name_server_delays_no_check_that_needs_no_look_up(
    monkeypatch,
) -> None:
    # No look-up gives up during the test, so a check that waits for one cannot pass.
    monkeypatch.setattr(resolver, "_TRY_S", WAIT_S)
    monkeypatch.setattr(resolver, "LOOKUP_LIMIT_S", WAIT_S)
    async with (
        servers.answering(servers.OK) as web,
        NameServer({"web.example": "127.0.0.1"}) as names,
        servers.prober(nameservers=names.at) as prober,
    ):

        def check(port: int, host: str, timeout_s: float) -> asyncio.Task:
            target = servers.target(port, host=host, timeout_s=timeout_s)
            return asyncio.create_task(prober.probe(target))

        await check(web.port, "web.example", STEP_DEADLINE_S)
        names.is_silent = True
        port = refusing_port()
        lost = [check(port, f"n{i}.example", WAIT_S) for i in range(1000)]
        others = [
            check(web.port, host, STEP_DEADLINE_S)
            for host in ("127.0.0.1", "web.example", "localhost")
        ]
        results = await asyncio.gather(*others)

        assert all(result.passed for result in results), results
        assert not any(task.done() for task in lost)
        for task in lost:
            task.cancel()
        await asyncio.gather(*lost, return_exceptions=True)


@pytest.mark.slow
def test_hosts_file_is_read_whatever_becomes_of_freed_memory(tmp_path) -> None:
    # glibc then overwrites all memory that is freed.
    malloc = ("tcache_count=0", "mxfast=0", "perturb=1")
    tunables = ":".join(f"glibc.malloc.{one}" for one in malloc)
    test = f"{__file__}::{test_answer_of_the_hosts_file_is_used_after_a_pause.__name__}"
    options = ("-q", "-p", "no:cacheprovider", f"--basetemp={tmp_path}")
    run = subprocess.run(
        [sys.executable, "-m", "pytest", *options, test],
        env=os.environ | {"GLIBC_TUNABLES": tunables},
        capture_output=True,
        text=True,
        timeout=WAIT_S,
        check=False,
    )

    assert run.returncode == 0, run.stdout


async def test_old_answers_of_a_whole_platform_serve_while_look_ups_pile_up(
    monkeypatch,
) -> None:
    monkeypatch.setattr(resolver, "MAX_WAITING", 0)
    clock = FakeClock()
    async with NameServer(is_silent=True) as names:
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        old = Resolution(("127.0.0.1",), "", clock.now_s())
        found.learn({f"n{i}.example": old for i in range(30_000)})

        assert await found.addresses("n0.example") == old.addresses
        with pytest.raises(NotReached, match="does not answer"):
            await found.addresses("new.example")
        await found.close()


async def test_newest_answer_is_learned_and_useless_ones_are_dropped() -> None:
    clock = FakeClock()
    async with NameServer() as names:
        found = Resolver(OPEN, nameservers=names.at, now_s=clock.now_s)
        old, new = (
            Resolution((f"127.0.0.{i}",), "", clock.now_s() + i) for i in (1, 2)
        )
        for answer in (old, new, old):
            found.learn({"a": answer})
        assert found.known(["A", "b"]) == {"a": new}
        clock.advance(2 * STALE_KEPT_S)
        found.learn({"b": new})
        assert not found.known(["a"])
        await found.close()
