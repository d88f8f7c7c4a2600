"""Whatever happens to a worker, each probe gets a true result or none."""

import asyncio
import os
import signal
import ssl
import time
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from random import Random
from unittest.mock import Mock

import pytest
from structlog.testing import capture_logs

from bench.launchers.certificates import Authority
from bench.launchers.ports import refusing_port
from registry.config.settings import HealthCheckConfig
from registry.health.leases.check_plan import CheckSettings
from registry.health.monitor import HealthMonitor
from registry.health.workers import pool, process
from registry.health.workers.count import WORKER_BYTES, WorkerCount
from registry.health.workers.pool import LOST
from registry.model import Check, NamedCheck
from registry.node.check_memory import CheckMemory
from registry.node.check_worker import program_of, setup_of
from registry.node.memory_keeper import MemoryKeeper
from registry.state.keys.limits import MIB
from tests.integration.registry.health.probes import servers
from tests.integration.registry.health.probes.names import NameServer
from tests.integration.registry.health.workers.pools import (
    WITH_NAME_SERVERS,
    beginning_with,
    staffed,
)
from tests.support.registrations import register_command
from tests.support.until import until
from tests.unit.registry.health import world as checking
from tests.unit.registry.routing.traffic.figures_world import World

pytestmark = pytest.mark.slow

POST = NamedCheck(kind="http", id="post", method="POST")
# Each probe needs 5 ms of the worker's loop after it has begun.
COSTLY = """
import asyncio, time
from registry.health.probes.prober import PROBES, ProbeResult
async def probe(*_):
    await asyncio.sleep(0.001)
    time.sleep(0.005)
    await asyncio.sleep(0.001)
    return ProbeResult(True, "costly")
PROBES["tcp"].make.probe = probe
"""


class Service:
    """Answers /STATUS/... with that status while it is open."""

    def __init__(self) -> None:
        self.port = 0
        self.asked: Counter[str] = Counter()
        self.open = asyncio.Event()

    async def answer(self, reader: servers.Reader, writer: servers.Writer) -> None:
        path = (await reader.readuntil(b"\r\n\r\n")).split()[1]
        self.asked[path.decode()] += 1
        await self.open.wait()
        writer.write(b"HTTP/1.0 %s X\r\nContent-Length: 0\r\n\r\n" % path[1:4])

    def target(self, path: str = "/200", **changes: object) -> servers.ProbeTarget:
        return servers.target(self.port, path=path, **{"timeout_s": 30.0} | changes)


@asynccontextmanager
async def serving() -> AsyncIterator[Service]:
    service = Service()
    async with servers.serving(service.answer, backlog=1_000) as running:
        service.port = running.port
        yield service


@pytest.mark.parametrize(
    "harm",
    [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=pytest.mark.before_release)],
)
async def test_lost_probes_are_repeated_unless_they_change_something(harm: int) -> None:
    async with serving() as service, staffed() as made:
        post = service.target("/201", check=POST)
        targets = service.target(), service.target("/503"), post
        answers = asyncio.gather(*map(made.pool.probe, targets))
        await until(lambda: len(service.asked) == 3)
        os.kill(made.pool.pids()[0], harm)
        await until(lambda: made.failures == 1)
        service.open.set()

        assert [one.cause for one in await answers] == ["200", "503", LOST.cause]
        assert service.asked == {"/200": 2, "/503": 2, "/201": 1}
        await made.ready()
        # Only a worker tells the time. So the next probe cannot be lost, too.
        assert not (await made.pool.probe(post)).took_s
        assert (await made.pool.probe(post)).took_s


@pytest.mark.parametrize(
    "harm",
    [signal.SIGKILL, pytest.param(signal.SIGSTOP, marks=pytest.mark.before_release)],
)
async def test_standing_order_outlives_its_worker(harm: int) -> None:
    world = checking.World(settings=CheckSettings(interval_s=0.1, timeout_s=30.0))
    async with serving() as service, staffed() as made:
        service.open.set()
        world.monitor = HealthMonitor(
            world.context, world.prober, world.settings, workers=made.pool
        )

        async def is_repeated() -> None:
            counters = world.monitor.counters
            await until(lambda: counters()["registry_health_checks_delegated"] == 1)
            passes = world.observer.checks[True]
            await until(lambda: world.observer.checks[True] > passes + 2)

        async with world.leading():
            at = {"host": "127.0.0.1", "port": service.port}
            await world.propose(register_command("id", check=Check(path="/200"), **at))
            await is_repeated()
            os.kill(made.pool.pids()[0], harm)
            await until(lambda: made.failures == 1)
            await is_repeated()

            assert made.loads[-1] > 0
            assert not world.observer.checks[False]
            assert world.observer.checks[True] <= service.asked["/200"]


async def test_worker_finishes_its_probes_before_it_retires() -> None:
    async with serving() as service, staffed() as made:
        (pid,) = made.pool.pids()
        answer = made.pool.probe(service.target(check=POST))
        made.leading.cancel()
        await until(lambda: made.local_shares == [0.0, 1.0])
        service.open.set()

        assert (await answer).passed
        await until(lambda: not made.pool.pids())
        assert not made.failures
        with pytest.raises(ProcessLookupError):  # It is no zombie.
            os.kill(pid, 0)


async def test_cancelled_probe_is_dropped_and_log_lines_arrive() -> None:
    closed = asyncio.Event()

    async def hang(reader: servers.Reader, _: servers.Writer) -> None:
        with suppress(OSError):
            await reader.read()
        closed.set()

    program = beginning_with(
        "import logging, registry.node.garbage as garbage\n"
        "garbage.tune = lambda: logging.error('Odd')"
    )
    with capture_logs() as lines:
        async with servers.serving(hang) as running, staffed(1, program) as made:
            answer = made.pool.probe(servers.target(running.port, timeout_s=3_600.0))
            await until(lambda: running.connections == 1)
            answer.cancel()
            await until(closed.is_set)
            await until(lambda: any(line["event"] == "Odd" for line in lines))


@pytest.mark.parametrize("reason", ["cannot be started", "package has changed"])
async def test_leader_probes_itself_if_no_worker_starts(reason: str) -> None:
    program = beginning_with("sys.modules['registry.ports'].__file__ = sys.executable")
    if reason == "cannot be started":
        program.command[0] += "-removed"
    with capture_logs() as lines:
        async with serving() as service, staffed(1, program, waits=False) as made:
            service.open.set()
            await until(lambda: made.failures > 0)
            assert (await made.pool.probe(service.target())).passed
            if reason == "cannot be started":
                await until(lambda: made.failures >= 2)
                assert lines[-1]["restart_in_s"] > pool.FIRST_PAUSE_S

    assert any(reason in line.get("reason", "") for line in lines), lines


@pytest.mark.before_release
async def test_leader_that_stood_still_blames_no_worker() -> None:
    async with serving() as service, staffed() as made:
        (pid,) = made.pool.pids()
        service.open.set()
        os.kill(pid, signal.SIGSTOP)
        time.sleep((process.SILENT_TICKS + 2) * process.TICK_S)  # noqa: ASYNC251
        await asyncio.sleep(0.01)
        os.kill(pid, signal.SIGCONT)

        assert (await made.pool.probe(service.target(check=POST))).took_s


@pytest.mark.before_release
async def test_stall_that_ends_before_the_time_out_is_no_failure() -> None:
    async with serving() as service, staffed() as made:
        (pid,) = made.pool.pids()
        answer = made.pool.probe(service.target(check=POST, timeout_s=1.5))
        await until(lambda: bool(service.asked))
        os.kill(pid, signal.SIGSTOP)
        await asyncio.sleep(1.0)
        os.kill(pid, signal.SIGCONT)

        assert (await answer).is_inconclusive


@pytest.mark.before_release
async def test_overload_shows_as_lag_and_load_but_not_as_time_outs() -> None:
    target = servers.target(refusing_port(), "tcp", timeout_s=2.0)
    async with staffed(1, beginning_with(COSTLY)) as made:
        answers = asyncio.gather(*(made.pool.probe(target) for _ in range(800)))
        await until(lambda: made.pool.lag_s() > 2.0)

        assert {one.cause for one in await answers} == {"costly"}
        assert max(made.loads) > 0 == made.loads[-1] == made.pool.lag_s()


@pytest.mark.before_release
@pytest.mark.parametrize("seed", range(2))
async def test_results_stay_true_under_random_faults(
    seed: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(pool, "MAX_PAUSE_S", pool.FIRST_PAUSE_S)
    random, probes = Random(seed), []
    harms = signal.SIGKILL, signal.SIGSTOP, signal.SIGCONT, signal.SIGTERM
    async with serving() as a, serving() as b, serving() as c, staffed(2) as made:
        for number in range(1_000):
            service = random.choice((a, b, c))
            path = f"/{random.choice((200, 503))}/{number}"
            target = service.target(path, check=random.choice((None, POST)))
            answer = asyncio.ensure_future(made.pool.probe(target))
            probes.append((service, target, answer))
            random.choice((service.open.set, service.open.clear))()
            await asyncio.sleep(0.01)
            if (draw := random.random()) < 0.015 and made.pool.pids():
                with suppress(ProcessLookupError):
                    os.kill(random.choice(made.pool.pids()), random.choice(harms))
            elif draw < 0.02:
                made.size = random.randrange(4)
            elif draw < 0.1:
                probes.pop()[-1].cancel()
        made.size = 0
        for service in (a, b, c):
            service.open.set()

        for service, target, answer in probes:
            result = await answer
            assert result.cause == target.path[1:4] or (target.check and result == LOST)
            assert service.asked[target.path] <= (1 if target.check else 2)
        await until(lambda: not made.pool.pids())


@pytest.mark.parametrize("is_of_system", [False, True])
async def test_worker_has_the_authorities_and_the_code_of_the_start(
    is_of_system: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path)
    issued, file = authority.issue("web", dns=("localhost",)), str(authority.ca_file)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(issued.cert_file, issued.key_file)
    if is_of_system:
        monkeypatch.setenv("SSL_CERT_FILE", file)
    program = program_of(
        setup_of(HealthCheckConfig(tls_ca_file="" if is_of_system else file))
    )
    authority.ca_file.write_text("replaced")
    (tmp_path / "registry").mkdir()
    (tmp_path / "registry/__init__.py").write_text("raise SystemExit")
    monkeypatch.chdir(tmp_path)
    service = Service()
    service.open.set()
    async with (
        servers.serving(service.answer, ssl=context) as running,
        staffed(1, program) as made,
    ):
        service.port, url = running.port, f"https://localhost:{running.port}/200"
        result = await made.pool.probe(service.target(url, host="localhost"))

    assert result.passed, result


@pytest.mark.before_release
async def test_target_stays_with_one_worker_and_its_share_of_connections() -> None:
    program = beginning_with(
        "import logging\n"
        "from registry.health.probes.kept_connections import KeptConnections\n"
        "from registry.health.probes import trials\n"
        "trials.TRIAL_S = 60\n"
        "trials.Trials.begin = lambda own, _, first, ask: own._kept.give_back(first)\n"
        "KeptConnections.keep_share = lambda _, share: logging.error(f'Share {share}')"
    )
    with capture_logs() as lines:
        async with (
            servers.answering(servers.OK) as running,
            staffed(2, program) as made,
        ):
            for _ in range(3):
                assert (await made.pool.probe(servers.target(running.port))).passed
            await until(lambda: any(line["event"] == "Share 0.5" for line in lines))

    assert running.connections == 1


async def test_resolved_names_outlive_a_worker_during_a_dns_outage() -> None:
    moved = b"HTTP/1.1 302 Found\r\nLocation: http://next.example:%d/200\r\n\r\n"
    async with (
        NameServer({"web.example": "127.0.0.1", "next.example": "127.0.0.1"}) as names,
        serving() as service,
        servers.answering(moved % service.target().port) as first,
    ):
        program = beginning_with(WITH_NAME_SERVERS.format(names.at))
        target = servers.target(
            first.port, host="Web.example", check=NamedCheck(id="c")
        )
        service.open.set()
        async with staffed(1, program, nameservers=names.at) as made:
            assert (await made.pool.probe(target)).passed
            names.is_silent, made.size = True, 0
            os.kill(made.pool.pids()[0], signal.SIGKILL)
            for made.size in (0, 1):
                await made.ready()
                assert (await made.pool.probe(target)).cause == "200"


@pytest.mark.before_release
async def test_slow_import_of_grpc_is_no_time_out() -> None:
    program = beginning_with(
        "import importlib, time\n"
        "real = importlib.import_module\n"
        "importlib.import_module = lambda m: time.sleep(3 * (m == 'grpc')) or real(m)"
    )
    async with staffed(1, program) as made:
        target = servers.target(refusing_port(), "grpc", timeout_s=1.5)
        assert (await made.pool.probe(target)).cause == "connect refused"


@pytest.mark.before_release
async def test_retiring_worker_closes_idle_connections_before_it_ends() -> None:
    closed = asyncio.Event()

    async def keep(reader: servers.Reader, writer: servers.Writer) -> None:
        with suppress(OSError):
            while await reader.read(4_096):
                writer.write(servers.OK)
        closed.set()

    async with servers.serving(keep) as running, serving() as slow, staffed() as made:
        assert (await made.pool.probe(servers.target(running.port))).passed
        hanging = asyncio.ensure_future(made.pool.probe(slow.target(timeout_s=3_600.0)))
        assert not closed.is_set()
        made.size = 0
        await until(closed.is_set)
        hanging.cancel()


async def test_worker_takes_standing_orders_only_with_memory_to_spare():
    async with staffed(1) as made:
        made.pool.room = 10
        await until(lambda: made.pool.take_orders)
        made.pool.limit_memory(2 * WORKER_BYTES, 0)
        await until(lambda: len(made.loads) > 2)
        assert made.pool.pids()
        assert not made.pool.take_orders


async def test_worker_gives_way_to_its_leader():
    async with staffed(1) as made:
        (pid,) = made.pool.pids()
        assert os.getpriority(os.PRIO_PROCESS, pid) >= min(19, os.nice(0) + 5)


async def test_lack_of_memory_for_workers_is_logged_once():
    with capture_logs() as lines:
        async with staffed(0) as made:
            made.for_load = 2
            await until(lambda: len(made.loads) > 2)

    assert [(line["workers"], line["needed"]) for line in lines] == [(0, 2)]


@pytest.mark.usefixtures("own_caches")
async def test_last_worker_ends_before_memory_is_low_and_the_leader_probes():
    """The sizes are scripted, as a real catalog's quota leaves room for one worker."""
    replica, used_mib, rule = World(replicas="a").a, 300, WorkerCount(1, cores=2)
    async with serving() as service, staffed(rule=rule, waits=False) as made:
        keeper = MemoryKeeper(
            replica.context,
            512 * MIB,
            replica.traffic,
            (),
            measure=lambda: used_mib * MIB,
            checks=CheckMemory(made.pool, made.kept, Mock(), lambda _: WORKER_BYTES),
        )
        await keeper.look()
        service.open.set()
        while not rule.for_load:  # Without load, no worker starts.
            await made.pool.probe(service.target())
        await made.ready()
        assert (await made.pool.probe(service.target())).took_s
        (pid,) = made.pool.pids()
        service.open.clear()
        in_flight = made.pool.probe(service.target("/201"))
        await until(lambda: service.asked["/201"] == 1)

        # With the worker, that is more than 85 % of the limit, but less than 90 %.
        used_mib = 410
        await keeper.look()

        assert keeper.problems() == ()
        # The worker does not wait for its probe. The leader repeats it.
        await until(lambda: not made.pool.pids() and service.asked["/201"] == 2)
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)
        service.open.set()
        later = made.pool.probe(service.target("/503"))
        results = await asyncio.gather(in_flight, later)
        assert [(one.cause, one.took_s) for one in results] == [("201", 0), ("503", 0)]
        assert made.pool.counters()["registry_health_workers"] == made.failures == 0
