"""How all tests run: our plugins, coroutines, random examples and figures.

Coroutine tests need no plugin: one hook gives each an event loop and a deadline.
"""

import asyncio
import gc
import inspect
import os
import signal
import ssl
import sys
from collections.abc import Callable, Iterator
from functools import cache, partial

import hypothesis
import pytest

from registry.limits.budgets.memory_budget import CACHES
from tests.support.examples import ALL_EXAMPLES, examples
from tests.support.figures import FIGURE, Tell

# Only a test that hangs takes as long, even on a busy machine.
ASYNC_TEST_DEADLINE_S = 120.0

pytest_plugins = [
    f"tests.support.plugins.{name}"
    for name in (
        "tiers",
        "cache_home",
        "memory_folders",
        "turns",
        "leaks",
        "second_try",
        "seed_report",
        "token_kinds",
        "chromium",
        "times",
    )
]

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


def pytest_collectstart() -> None:
    """Nearly all that is imported and collected stays, so a search would be in vain."""
    gc.disable()


def pytest_collection_finish() -> None:
    """Keep the collected tests out of garbage collection.

    A full collection would walk them all, and stall some test for up to a second.
    """
    gc.collect()
    gc.freeze()
    gc.set_threshold(5_000, 10, 50)  # As in a replica.
    gc.enable()


def pytest_sessionfinish() -> None:
    """pytest collects five more times at its end, which would take seconds."""
    gc.collect()
    gc.freeze()


@pytest.fixture
def own_caches() -> None:
    """Keep a budget of memory away from the caches that earlier tests have left."""
    CACHES.clear()


@pytest.fixture(scope="session", autouse=True)
def _quick_starts(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Spare the tests' thousands of processes the same work at each start.

    Replicas start as forks, and servers in this process share the console's files. Each
    TLS context would parse all of the system's authorities, which takes 50 ms; no test
    calls a public server, so one is enough.
    """
    with pytest.MonkeyPatch.context() as patch:
        # The client's environment of `make test-lowest` cannot import it.
        if replica := sys.modules.get("bench.launchers.replica"):
            patch.setattr(replica.ReplicaProcess, "is_forked", True)
        if console := sys.modules.get("registry.protocols.native.endpoints.console"):
            patch.setattr(console, "Console", cache(console.Console))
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


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """List the figures that tests reported."""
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
    figures = [(test, text) for name, test, text in reported if name == FIGURE]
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
