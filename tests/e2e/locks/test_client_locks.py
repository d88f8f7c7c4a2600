"""The library's locks at real replicas, with signals, forks and threads."""

import asyncio
import signal
import sys
import threading
from asyncio.subprocess import Process
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.waiting import MAX_WAIT_S
from registry.client import AsyncRegistry, ClientClosed, LockHeld, LockLost, Registry
from tests.support.programs import line, program
from tests.support.until import until

pytestmark = pytest.mark.e2e
RARE = pytest.mark.before_release

# With this TTL, a lock that is free soon was released.
HEAD = """
import asyncio, os, signal, sys, time
from registry.client import AsyncRegistry, LockLost, Registry
URL, NAME, LONG = *sys.argv[1:], {"ttl_s": 60}
def say(*words):
    os.write(1, f"{' '.join(map(str, words))}\\n".encode())
"""
ON_A_LOOP = """
async def main():
    async with AsyncRegistry(URL) as registry, BLOCKS:
        try:
            say("up")
            await asyncio.Future()
        finally:
            say("stopped")
asyncio.run(main())
"""
BLOCKING = """
registry = Registry(URL)
with BLOCKS as lock:
    say("up")
    lock.lost.wait()
    say("stopped")
"""
ME = "registry.registered(NAME, port=80, drain_s=0.1) as me"
LOCK, LEAD = "registry.lock(NAME, **LONG)", "me.leading(**LONG)"
KEPT = "registry.keep_registered(NAME, port=80, drain_s=0.1).leading(**LONG)"


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with process_cluster(tmp_path_factory.mktemp("locks"), size=1) as cluster:
        yield cluster.urls[0]


@pytest.fixture
def name(tmp_path: Path) -> str:
    return tmp_path.name.replace("_", "-")


def python(text: str, url: str, name: str) -> AbstractAsyncContextManager[Process]:
    return program(sys.executable, "-W", "error", "-c", HEAD + text, url, name)


async def rest(process: Process) -> tuple[list[str], int | None]:
    output, _ = await process.communicate()
    return output.decode().splitlines(), process.returncode


def state(url: str, lock: str) -> object:
    return ask(url, f"/locks/{lock}").json["state"]


@pytest.mark.parametrize(
    ("text", "blocks"),
    [
        pytest.param(ON_A_LOOP, f"{ME}, {LEAD}", id="asyncio, lead"),
        pytest.param(BLOCKING, f"{ME}, {LOCK}", id="registered, lock"),
        pytest.param(BLOCKING, KEPT, id="kept, lead", marks=RARE),
        pytest.param(ON_A_LOOP, LOCK, id="asyncio, lock", marks=RARE),
        pytest.param(ON_A_LOOP, f"{LOCK}, {ME}, {LEAD}", id="all", marks=RARE),
        pytest.param(BLOCKING, f"{ME}, {LOCK}, {LEAD}", id="nested", marks=RARE),
        pytest.param(BLOCKING, LOCK, id="blocking, lock", marks=RARE),
    ],
)
async def test_sigterm_stops_the_work_and_hands_over_quietly(
    url: str, name: str, text: str, blocks: str
) -> None:
    async with python(text.replace("BLOCKS", blocks), url, name) as process:
        assert await line(process) == "up"
        process.terminate()

        assert await rest(process) == (["stopped"], -signal.SIGTERM)
    assert state(url, name) == state(url, f"leader:{name}") == "free"
    assert "crashed" not in str(ask(url, f"/services/{name}/history").json)


@RARE
async def test_sigterm_ends_a_candidate_quietly(url: str, name: str) -> None:
    text = ON_A_LOOP.replace("BLOCKS", f"{ME}, {LEAD}")
    async with (
        AsyncRegistry(url) as registry,
        registry.registered(name, port=81, drain_s=0) as me,
        me.leading(),
        python(text, url, name) as process,
    ):
        view = await registry.watch(name)
        await until(lambda: len(view.instances) == 2)
        process.terminate()

        assert await rest(process) == ([], -signal.SIGTERM)


@RARE
async def test_program_with_a_handler_keeps_its_lock_after_sigterm(
    url: str, name: str
) -> None:
    text = f"""
got = []
signal.signal(signal.SIGTERM, lambda *_: got.append(1))
with Registry(URL) as registry, {ME}, {LOCK} as lock:
    say("up")
    while not got: time.sleep(0.01)
    say(lock.is_held)
"""
    async with python(text, url, name) as process:
        assert await line(process) == "up"
        process.terminate()

        assert await rest(process) == (["True"], 0)


async def test_forked_child_neither_believes_nor_releases_the_lock(
    url: str, name: str
) -> None:
    text = f"""
import warnings; warnings.simplefilter("ignore", DeprecationWarning)
registry = Registry(URL)
me = registry.keep_registered(NAME, port=80, drain_s=0)
try:
    with {LOCK} as lock:
        if child := os.fork():
            os.waitpid(child, 0)
        say(lock.lost.is_set())
        if child:
            os.kill(os.getpid(), signal.SIGKILL)
except LockLost as error:
    say(error)
try:
    me.leading().__enter__()
except Exception as error:
    say(error)
"""
    async with python(text, url, name) as process:
        assert (await rest(process))[0] == [
            "True",
            f"the lock {name} is lost: it belongs to the parent of this process",
            f"only the process that has registered {name} can lead",
            "False",
        ]
    assert state(url, name) == "held"


@RARE
async def test_ctrl_c_ends_a_wait(url: str, name: str) -> None:
    text = f"""
import threading
threading.Timer(0.5, os.kill, [os.getpid(), signal.SIGINT]).start()
try:
    with Registry(URL) as registry, {LOCK}:
        say("the lock is held twice")
except KeyboardInterrupt:
    say("interrupted")
"""
    async with (
        AsyncRegistry(url) as registry,
        registry.lock(name),
        python(text, url, name) as process,
    ):
        assert await rest(process) == (["interrupted"], 0)


def test_thread_learns_of_a_break(url: str, name: str) -> None:
    def work(registry: Registry) -> None:
        with registry.lock(name, ttl_s=60, holder="me") as lock:
            with pytest.raises(LockHeld, match="by me"), registry.lock(name, wait_s=0):
                pass
            ask(url, f"/locks/{name}?fence={lock.fence}", method="DELETE")
            assert lock.lost.wait(MAX_WAIT_S)

    with Registry(url) as registry, pytest.raises(LockLost) as caught:
        work(registry)

    assert "broken" in str(caught.value)
    assert str(caught.value).count(name) == 1


def test_close_ends_the_locks_and_waits_of_threads(url: str, name: str) -> None:
    registry, is_held = Registry(url), threading.Event()

    def work() -> None:
        with registry.lock(name, ttl_s=60) as lock:
            is_held.set()
            lock.lost.wait()

    with ThreadPoolExecutor() as pool, registry:
        threads = [pool.submit(work) for _ in range(2)]
        assert is_held.wait(MAX_WAIT_S)

    assert {type(one.exception()) for one in threads} == {LockLost, ClientClosed}
    assert state(url, name) == "free"


async def test_blocking_client_refuses_async_with(url: str) -> None:
    with Registry(url) as registry, pytest.raises(TypeError, match="needs `with`"):
        async with registry.lock("job"):
            pytest.fail("the work ran without the lock")


@RARE
async def test_instance_leads_again_after_a_drain_and_a_lost_registration(
    url: str, name: str
) -> None:
    turns = []
    async with (
        AsyncRegistry(url) as registry,
        registry.registered(name, port=80, drain_s=0) as me,
    ):

        async def lead() -> None:
            while True:
                with suppress(LockLost):
                    async with me.leading(ttl_s=60) as lock:
                        turns.append(lock)
                        await asyncio.Future()

        leader = asyncio.create_task(lead())
        await until(lambda: len(turns) == 1)
        assert len(await registry.discover(name, tag="leader")) == 1

        ask(url, f"/instances/{me.service_id}/drain", method="POST")
        await until(lambda: state(url, f"leader:{name}") == "free")
        assert [lock.is_held for lock in turns] == [False]
        ask(url, f"/instances/{me.service_id}/undrain", method="POST")
        await until(lambda: len(turns) == 2)

        await registry.deregister(me.service_id)
        await until(turns[1].lost.is_set)
        me.report("healthy")  # This brings the next heartbeat forward.
        await until(lambda: len(turns) == 3)

    with pytest.raises(ClientClosed):
        await leader


@RARE
@pytest.mark.realtime
async def test_one_client_keeps_many_locks_through_failures(tmp_path: Path) -> None:
    with process_cluster(tmp_path) as cluster:

        def trouble() -> None:
            (leader := cluster.leader()).send(signal.SIGSTOP)
            assert not locks[0].lost.wait(12)
            leader.send(signal.SIGCONT)
            cluster.leader().kill()
            assert not locks[0].lost.wait(6)
            cluster.start()
            for replica in cluster:
                cluster.wait_ready()
                replica.send(signal.SIGTERM)
                replica.wait()
                cluster.start()
            assert not locks[0].lost.wait(10)

        async with AsyncRegistry(cluster.urls) as registry, AsyncExitStack() as stack:
            contenders = [
                registry.locks.contender(f"job{n}", ttl_s=15, on_change=lambda _: None)
                for n in range(1_000)
            ]
            for one in contenders:
                stack.push_async_callback(one.release)
            locks = [await one.acquire() for one in contenders]
            await asyncio.to_thread(trouble)

            assert [lock.name for lock in locks if not lock.is_held] == []
