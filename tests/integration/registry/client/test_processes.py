"""Clients in real processes: signals, forks, and programs that do not close them."""

import signal
import sys
from asyncio.subprocess import Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest

from tests.support.fakes.scripted_registry import (
    ScriptedRegistry,
    instance,
    reset,
    scripted_registry,
)
from tests.support.programs import line, program
from tests.support.until import until

pytestmark = pytest.mark.slow

HEAD = """
import asyncio, os, signal, sys, time
from registry.client import AsyncRegistry, Registry
def say(*words):  # in one call, as several threads may speak at once
    os.write(1, f"{' '.join(map(str, words))}\\n".encode())
"""
BLOCKING = """
with Registry(sys.argv[1]) as registry:
    with registry.registered("billing", port=80, drain_s=0.1):
        say("up")
        while True: time.sleep(60)
"""
ON_A_LOOP = """
async def main():
    async with AsyncRegistry(sys.argv[1]) as registry:
        async with registry.registered("billing", port=80, drain_s=0.1):
            say("up")
            await asyncio.sleep(60)
asyncio.run(main())
"""


@asynccontextmanager
async def service(text: str) -> AsyncIterator[tuple[ScriptedRegistry, Process]]:
    """Run a program against a replica of its own."""
    async with scripted_registry() as replica:
        command = (sys.executable, "-W", "error", "-c", HEAD + text, replica.url)
        async with program(*command) as process:
            yield replica, process


def leaves(replica: ScriptedRegistry) -> int:
    """Return how many registrations were ended."""
    return sum(asked.startswith("DELETE /deregister/") for asked in replica.asked)


@pytest.mark.parametrize("text", [BLOCKING, ON_A_LOOP], ids=["blocking", "asyncio"])
async def test_sigterm_ends_a_service_after_it_has_left_the_list(
    text: str,
) -> None:
    async with service(text) as (replica, process):
        assert await line(process) == "up"
        process.terminate()

        assert await process.wait() == -signal.SIGTERM
        assert leaves(replica) == 1


ONE = "registry.registered("
TWO = f'{ONE}"mail", port=81, drain_s=0), {ONE}'
STARTING = {
    "blocking": BLOCKING,
    "asyncio": ON_A_LOOP,
    "blocking, a second one follows": BLOCKING.replace(ONE, TWO),
    "asyncio, a second one follows": ON_A_LOOP.replace(ONE, TWO),
    "asyncio, a blocked loop follows": ON_A_LOOP.replace("await asyncio.", "time."),
}


@pytest.mark.parametrize("text", STARTING.values(), ids=list(STARTING))
async def test_sigterm_during_a_registration_leaves_nothing_listed(text: str) -> None:
    async with service(text) as (replica, process):
        replica.delays["POST /register"] = 60.0
        await until(lambda: "POST /register" in replica.asked)
        process.terminate()

        assert await process.wait() == -signal.SIGTERM
        assert (replica.asked.count("POST /register"), leaves(replica)) == (1, 1)


async def test_own_sigterm_handler_is_called_after_leaving() -> None:
    own = "signal.signal(signal.SIGTERM, lambda *_: (say('handled'), os._exit(7)))\n"
    async with service(own + BLOCKING) as (replica, process):
        assert await line(process) == "up"
        process.terminate()

        assert await line(process) == "handled"
        assert leaves(replica) == 1
        assert await process.wait() == 7


async def test_second_signal_ends_the_service_at_once() -> None:
    async with service(BLOCKING.replace("0.1", "60")) as (replica, process):
        assert await line(process) == "up"
        process.terminate()
        await until(lambda: leaves(replica) == 1)
        process.terminate()

        assert await process.wait() == -signal.SIGTERM


async def test_forked_child_has_a_client_and_keeps_the_parent_registered() -> None:
    text = """
with Registry(sys.argv[1]) as registry:
    with registry.registered("billing", port=80, drain_s=0):
        child = os.fork()
        if not child:
            say("found", registry.discover("billing"))
            sys.exit(3)
        say("ended", os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        say("found", registry.discover("billing"))
"""
    async with service(text) as (replica, process):
        said = [await line(process) for _ in range(3)]

        assert said == ["found []", "ended 3", "found []"]
        await process.wait()
        assert leaves(replica) == 1


async def test_fork_without_hooks_gives_the_child_a_client_of_its_own(
    monkeypatch,
) -> None:
    """As in uWSGI. A host name makes the parent start threads that resolve it."""
    # Under `make coverage`, such a child crashes at its exit.
    monkeypatch.delenv("COVERAGE_PROCESS_CONFIG", raising=False)
    text = """
import ctypes
registry = Registry(sys.argv[1].replace("127.0.0.1", "localhost"))
registry.keep_registered("billing", port=80, drain_s=0)
time.sleep(0.1)  # The library's thread must not want the GIL during the fork.
for ends_by_signal in (False, True):
    if child := ctypes.PyDLL(None).fork():
        say("ended", os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]))
        continue
    signal.alarm(30)
    say("found", registry.discover("billing"))
    if ends_by_signal:
        signal.raise_signal(signal.SIGTERM)
    sys.exit(3)
"""
    async with service(text) as (replica, process):
        assert await output(process) == ["found []", "ended 3", "found []", "ended -15"]
        assert leaves(replica) == 1


async def test_forked_child_is_told_that_its_report_is_lost() -> None:
    text = """
me = Registry(sys.argv[1]).keep_registered("billing", port=80, drain_s=0)
if os.fork():
    os.wait()
else:
    me.report("unhealthy")
    me.report("unhealthy")
"""
    async with service(text) as (_, process):
        [warning] = await output(process)

    assert "cannot report for billing" in warning


# The module that uWSGI gives to the process that loads the application.
IN_UWSGI = """
import types
sys.modules["uwsgi"] = types.SimpleNamespace(
    has_threads=1, worker_id=lambda: 0, masterpid=os.getpid
)
"""


async def test_deputy_passes_on_a_refusal() -> None:
    text = """
from registry.client import InvalidRequest
try:
    Registry(sys.argv[1]).keep_registered("billing", port="eighty")
except InvalidRequest as error:
    say(error.field, error.code, str(error).count(error.code))
"""
    async with service(IN_UWSGI + text) as (_, process):
        assert await output(process) == ["port invalid_field 1"]


@pytest.mark.parametrize("start", ["run()", "threading.Thread(target=run).start()"])
async def test_crash_in_the_master_of_uwsgi_is_reported(start: str) -> None:
    text = f"""
import threading
def run():
    with Registry(sys.argv[1]).registered("billing", port=80, drain_s=0):
        {FAIL}
{start}
"""
    async with service(IN_UWSGI + text) as (replica, process):
        said = await output(process)

    assert ("No child process" in said[0]) == ("Thread" in start)
    assert leaves(replica) == 1
    assert replica.asked[-1].endswith("?crashed=KeyError")


async def test_view_works_in_a_forked_child() -> None:
    text = """
registry = Registry(sys.argv[1])
billing = registry.watch("billing")
if os.fork():
    os.wait()
else:
    for change in billing:
        if change.added:
            break
    say(change.added[0].port, billing.pick().port)
    os._exit(0)
"""
    async with service(text) as (replica, process):
        await replica.stream()
        childs = await replica.stream()
        await childs.send(reset(), instance("billing", 81), at=9)

        assert await line(process) == "81 81"


async def test_threads_of_a_forked_child_can_start_together() -> None:
    text = """
import threading
from registry.client.loop_thread import shared
registry = Registry(sys.argv[1])
registry.discover("billing")
if os.fork():
    os.wait()
else:
    join, is_joining = shared().add, threading.Event()
    def slowly(client):
        is_joining.set()
        time.sleep(0.2)
        return join(client)
    shared().add = slowly
    def find():
        say("found", registry.discover("billing"))
    first = threading.Thread(target=find)
    first.start()
    is_joining.wait()
    find()
    first.join()
    os._exit(0)
"""
    async with service(text) as (_, process):
        assert [await line(process) for _ in range(2)] == ["found []"] * 2


async def test_open_client_deregisters_at_the_end_of_the_process() -> None:
    text = """
registry = Registry(sys.argv[1])
me = registry.registered("billing", port=80, drain_s=0)
me.__enter__()
forgotten = Registry(sys.argv[1])
forgotten.discover("web")
del forgotten
"""
    async with service(text) as (replica, process):
        assert process.stdout is not None
        assert await process.stdout.read() == b""
        assert await process.wait() == 0
        assert leaves(replica) == 1


FAIL = 'raise KeyError("secret")'
LEFT_OPEN = """
registry = Registry(sys.argv[1])
block = registry.registered("billing", port=80, drain_s=0)
block.__enter__()
"""
IN_A_TASK = """
async def keep(up):
    async with AsyncRegistry(sys.argv[1]) as registry:
        async with registry.registered("billing", port=80, drain_s=0):
            up.set()
            await asyncio.sleep(60)
async def main():
    task = asyncio.create_task(keep(up := asyncio.Event()))
    await up.wait()
    say("up")
try: import no_faster_loop
except ImportError: asyncio.run(main())
"""
ENDS = {
    "blocking": (BLOCKING.replace('say("up")', FAIL), "KeyError"),
    "asyncio": (ON_A_LOOP.replace('say("up")', FAIL), "KeyError"),
    "left open": (LEFT_OPEN + FAIL, "KeyError"),
    "another task fails": (IN_A_TASK.replace('say("up")', FAIL), "KeyError"),
    "another task ends in order": (IN_A_TASK, ""),
}


@pytest.mark.parametrize(("text", "cause"), ENDS.values(), ids=list(ENDS))
async def test_unhandled_exception_is_a_crash(text: str, cause: str) -> None:
    async with service(text) as (replica, process):
        await process.wait()

    assert leaves(replica) == 1
    assert replica.asked[-1].partition("?crashed=")[2] == cause


KEEP = "keep_registered('billing', port=80, drain_s=0)"
KEPT = f"Registry(sys.argv[1]).{KEEP}"
STILL_LISTED = "gc.collect(); Registry(sys.argv[1]).discover('billing')"


async def output(process: Process) -> list[str]:
    return (await process.communicate())[0].decode().splitlines()


@pytest.mark.parametrize(
    "text",
    [
        f"{KEPT}; {STILL_LISTED}",
        f"{KEPT}; {STILL_LISTED}; signal.raise_signal(15); time.sleep(60)",
        f"t = Thread(target=lambda: {KEPT}); t.start(); t.join(); {STILL_LISTED}",
        f"async def main(): await Async{KEPT}; {STILL_LISTED}\nasyncio.run(main())",
    ],
    ids=["exit", "sigterm", "thread", "asyncio"],
)
async def test_keep_registered_lasts_to_the_end_without_a_reference(text: str) -> None:
    head = "import gc; from threading import Thread\n"
    async with service(head + text) as (replica, process):
        assert await output(process) == []
        assert leaves(replica) == 1
        assert replica.asked[-1].startswith("DELETE /deregister/")


async def test_keep_registered_ends_when_its_result_or_client_is_closed() -> None:
    text = f"""
def show(): say(a.status, b.status, signal.getsignal(15) is signal.SIG_DFL)
with Registry(sys.argv[1]) as registry:
    a, b = registry.{KEEP}, registry.{KEEP}
    a.close(); a.close(); show()
show(); b.close()
async def main():
    global a, b
    async with AsyncRegistry(sys.argv[1]) as registry:
        a, b = await registry.{KEEP}, await registry.{KEEP}
        await a.close(); await a.close(); show()
    show(); await b.close()
asyncio.run(main())
"""
    async with service(text) as (replica, process):
        assert await output(process) == ["left registered False", "left left True"] * 2
        assert leaves(replica) == 4


async def test_registered_without_a_block_warns_with_the_line() -> None:
    text = """\
Registry(sys.argv[1]).registered("dropped", port=80)
AsyncRegistry(sys.argv[1]).registered("dropped", port=80)
last = Registry(sys.argv[1]).registered("kept until the end", port=80)
sys.modules["registry.client.unentered"].ENTER_WITHIN_S = 0
kept = Registry(sys.argv[1]).registered("kept for long", port=80)
while kept._reminder._timer.is_alive(): time.sleep(0.01)
say("end")
"""
    async with service(text) as (_, process):
        said = await output(process)
    a, b, c, d = (f"<string>:{len(HEAD.splitlines()) + n}:" for n in (1, 2, 5, 3))

    assert [one.split()[0] for one in said] == [a, b, c, "end", d]
    assert "call `keep_registered" in said[0]
    assert "await `keep_registered" in said[1]


async def test_other_ways_to_enter_registered_do_not_warn() -> None:
    text = """
from contextlib import AsyncExitStack, ExitStack
def block(registry): return registry.registered("billing", port=80, drain_s=0)
with Registry(sys.argv[1]) as registry, ExitStack() as stack:
    later, decorated = block(registry), block(registry)(lambda: None)
    decorated(); decorated()
    stack.enter_context(block(registry))
    later.__enter__()
async def main():
    async with AsyncRegistry(sys.argv[1]) as registry, AsyncExitStack() as stack:
        await block(registry)(asyncio.sleep)(0)
        await stack.enter_async_context(block(registry))
asyncio.run(main())
"""
    async with service(text) as (replica, process):
        assert await output(process) == []
        assert leaves(replica) == 6
