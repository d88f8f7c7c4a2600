"""How all tests run: in which run and worker, coroutines, a second try, and figures.

Coroutine tests need no plugin: one hook gives each an event loop and a deadline.
"""

import asyncio
import fcntl
import gc
import inspect
import os
import signal
import ssl
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import hypothesis
import pytest
from _pytest.runner import runtestprotocol

from tests.support.examples import ALL_EXAMPLES, examples
from tests.support.figures import FIGURE, Tell

# Only a test that hangs takes as long, even on a busy machine.
ASYNC_TEST_DEADLINE_S = 120.0
# Tests with these markers depend on real clocks: a busy machine can fail them.
TIMED = ("e2e", "docker", "browser", "hana", "clients")
# The property of a test's report that says why its first try failed.
FIRST_FAILURE = "first failure"

HERE = Path(__file__).parent
# Every test in this folder tests a tool, not the product.
TOOLS = HERE / "tools"
# Every test in these folders counts as slow, so `make test` need not import them.
SLOW_FOLDERS = {
    HERE / name
    for name in (
        *("chaos", "clients", "deploy", "k8s", "simulation", "surface", "tools"),
        *("integration/cli", "integration/importing", "integration/links"),
        *("integration/page", "integration/probes", "integration/sinks"),
    )
}
# `make test` leaves out the tests with these markers, except those of the main job.
NOT_QUICK = ("slow", "tools", "soak", "kubernetes", *TIMED)

# A slow machine says nothing about an example, so there is no limit of time. The usual
# run tries the same examples each time: it must not fail by chance.
hypothesis.settings.register_profile(
    "shared",
    max_examples=examples(100),
    derandomize=not ALL_EXAMPLES,
    deadline=None,
    suppress_health_check=[hypothesis.HealthCheck.too_slow],
    print_blob=True,
)
hypothesis.settings.load_profile("shared")


def pytest_configure() -> None:
    """Let the tests' programs get ctrl-C, even if a shell runs pytest with ``&``.

    Such a shell ignores SIGINT in its background jobs, and all their children inherit
    that.
    """
    if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    is_quick_run = config.getoption("markexpr") == "quick"
    return True if is_quick_run and collection_path in SLOW_FOLDERS else None


def pytest_itemcollected(item: pytest.Item) -> None:
    """Add the markers that follow from the others, before ``-m`` and xdist read them.

    Tests that expect something within a second or so would disturb each other: they run
    in one worker, one after another. Other modules of whole replicas stay together, as
    most of them share a cluster.
    """
    if item.path.is_relative_to(TOOLS):
        item.add_marker(pytest.mark.tools)
    if not SLOW_FOLDERS.isdisjoint(item.path.parents):
        item.add_marker(pytest.mark.slow)
    markers = {marker.name for marker in item.iter_markers()}
    if "main_job" in markers or markers.isdisjoint(NOT_QUICK):
        item.add_marker(pytest.mark.quick)
    if "xdist_group" in markers:
        return
    if "realtime" in markers:
        item.add_marker(pytest.mark.xdist_group("realtime"))
    elif "e2e" in markers or "docker" in markers:
        item.add_marker(pytest.mark.xdist_group(item.path.stem))


def pytest_collection_finish() -> None:
    """Keep the collected tests out of garbage collection.

    A full collection would walk them all, and stall some test for up to a second.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(5_000, 10, 50)  # As in a replica.


@pytest.fixture(scope="session", autouse=True)
def _quick_starts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Spare the tests' thousands of processes the same work at each start.

    Replicas start as forks. And each TLS context would parse all of the system's
    authorities, which takes 50 ms; no test calls a public server, so one is enough.
    """
    with pytest.MonkeyPatch.context() as patch:
        # The client's environment of `make test-lowest` cannot import it.
        if replica := sys.modules.get("tests.support.processes.replica"):
            patch.setattr(replica.ReplicaProcess, "is_forked", True)
        if authorities := ssl.create_default_context().get_ca_certs(binary_form=True):
            file = tmp_path_factory.mktemp("system") / "authority.pem"
            file.write_text(ssl.DER_cert_to_PEM_cert(authorities[0]))
            patch.setenv("SSL_CERT_FILE", str(file))
        yield


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test that needs a docker engine if there is none; in CI, fail it."""
    if item.get_closest_marker("docker") is None:
        return
    # The environments of `make test-lowest` have no library for docker.
    from tests.programs.chaos.beds import container_engine

    if not container_engine.is_there():
        is_ci = os.environ.get("CI") == "true"
        (pytest.fail if is_ci else pytest.skip)("no docker engine answers")


@pytest.fixture
def tell(record_property: Callable[[str, object], None]) -> Tell:
    """Return a function that has a figure shown at the end of the run."""
    return partial(record_property, FIGURE)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(
    item: pytest.Item, nextitem: pytest.Item | None
) -> bool | None:
    """In CI, repeat a failed test of whole replicas once, while no other test runs.

    Every fixture is set up again, also those that tests share, as the failure may have
    left them broken. pytest-rerunfailures would keep them.
    """
    if os.environ.get("CI") != "true":
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    with _turn(item.config, fcntl.LOCK_SH):
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
    failure = next((report for report in reports if report.failed), None)
    if failure is not None and any(map(item.get_closest_marker, TIMED)):
        item.user_properties[:] = [(FIRST_FAILURE, failure.longreprtext)]
        with suppress(Exception):  # The first failure is the one to look at.
            item.session._setupstate.teardown_exact(None)
        with _turn(item.config, fcntl.LOCK_EX):
            os.sync()  # What other tests have written would delay the replicas' syncs.
            reports = runtestprotocol(item, log=False, nextitem=nextitem)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


@contextmanager
def _turn(config: pytest.Config, mode: int) -> Iterator[None]:
    """Share the machine with the other workers, or have it alone.

    A worker that waits to be alone holds the door, so that no further test begins.
    """
    if not hasattr(config, "workerinput"):
        yield
        return
    shared = Path(config.option.basetemp).parent
    with (shared / "door").open("a+") as door, (shared / "room").open("a+") as room:
        fcntl.lockf(door, fcntl.LOCK_EX)
        fcntl.lockf(room, mode)
        fcntl.lockf(door, fcntl.LOCK_UN)
        yield


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the tests that needed a second try, and the figures that tests reported."""
    reports = [
        report
        for outcome in ("passed", "failed", "error", "skipped")
        for report in terminalreporter.getreports(outcome)
    ]
    reported = dict.fromkeys(
        (name, report.nodeid, text)
        for report in reports
        for name, text in getattr(report, "user_properties", ())
    )
    repeated = [(test, text) for name, test, text in reported if name == FIRST_FAILURE]
    figures = [(test, text) for name, test, text in reported if name == FIGURE]
    if repeated:
        terminalreporter.section("repeated tests, and why the first try failed")
    for test, text in repeated:
        terminalreporter.write_sep("_", test)
        terminalreporter.write_line(text)
    if figures:
        terminalreporter.section("figures")
    for test, text in figures:
        terminalreporter.write_line(f"{test.rpartition('::')[2]}: {text}")


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem: pytest.Function) -> bool | None:
    """Run an ``async def`` test on a new event loop; leave others to pytest."""
    test = pyfuncitem.obj
    if not inspect.iscoroutinefunction(test):
        return None
    wanted = inspect.signature(test).parameters
    arguments = {name: pyfuncitem.funcargs[name] for name in wanted}

    async def run() -> None:
        async with asyncio.timeout(ASYNC_TEST_DEADLINE_S):
            await test(**arguments)

    asyncio.run(run())
    return True
