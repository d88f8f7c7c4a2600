"""How all tests run: in which worker, coroutines, a second try in CI, and figures.

Coroutine tests need no plugin: one hook gives each an event loop and a deadline.
"""

import asyncio
import inspect
import os
from contextlib import suppress

import hypothesis
import pytest
from _pytest.runner import runtestprotocol

from tests.support.figures import FIGURE

# Only a test that hangs takes as long, even on a busy machine.
ASYNC_TEST_DEADLINE_S = 120.0
# Tests with these markers depend on real clocks: a busy machine can fail them.
TIMED = ("e2e", "docker", "browser", "hana", "clients")
# The property of a test's report that says why its first try failed.
FIRST_FAILURE = "first failure"

# A slow machine says nothing about an example, so examples have no deadline.
hypothesis.settings.register_profile("shared", deadline=None, print_blob=True)
hypothesis.settings.load_profile("shared")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Distribute the tests of whole replicas over the workers.

    Tests that expect something within a second or so would disturb each other: they run
    in one worker, one after another. Other modules of such tests stay together, as most
    of them share a cluster.
    """
    for item in items:
        is_grouped = item.get_closest_marker("xdist_group") is not None
        if item.get_closest_marker("e2e") and not is_grouped:
            is_realtime = item.get_closest_marker("realtime") is not None
            group = "realtime" if is_realtime else item.path.stem
            item.add_marker(pytest.mark.xdist_group(group))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(
    item: pytest.Item, nextitem: pytest.Item | None
) -> bool | None:
    """In CI, repeat a failed test of whole replicas once.

    Every fixture is set up again, also those that tests share, as the failure may have
    left them broken. pytest-rerunfailures would keep them.
    """
    if os.environ.get("CI") != "true" or not any(map(item.get_closest_marker, TIMED)):
        return None
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    reports = runtestprotocol(item, log=False, nextitem=nextitem)
    failure = next((report for report in reports if report.failed), None)
    if failure is not None:
        item.user_properties[:] = [(FIRST_FAILURE, failure.longreprtext)]
        with suppress(Exception):  # The first failure is the one to look at.
            item.session._setupstate.teardown_exact(None)
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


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
