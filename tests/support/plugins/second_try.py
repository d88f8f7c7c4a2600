"""In CI, a test that has only missed a deadline gets one more try, alone.

Every fixture is set up again, also those that tests share. pytest-rerunfailures would
keep them, and could not make the other workers wait.
"""

import os

import pytest
from _pytest.runner import runtestprotocol

from bench.launchers.deadlines import MissedDeadline, take_missed_deadlines
from tests.support.plugins.turns import turn

# The property of a test's report that says which deadline its first try has missed.
FIRST_TRY = "first try"

__tracebackhide__ = True


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call():
    """Fail a test for the deadlines that it has missed, unless it fails anyway."""
    try:
        yield
    except BaseException as error:
        for text in take_missed_deadlines():
            error.add_note(f"It has also missed a deadline: {text}")
        raise
    _fail_if_late()


def _fail_if_late():
    if missed := take_missed_deadlines():
        raise MissedDeadline("\n".join(missed))


pytest_runtest_teardown = pytest_runtest_call


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    report = yield
    # A teardown may be that of another test's fixture, which would not run again.
    is_late = (
        call.when == "call" and call.excinfo and call.excinfo.type is MissedDeadline
    )
    report.missed_deadline = str(call.excinfo.value) if is_late else ""
    return report


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item, nextitem):
    item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
    with turn(item, nextitem):
        reports = runtestprotocol(item, log=False, nextitem=nextitem)
    failures = [report.missed_deadline for report in reports if report.failed]
    if failures and all(failures) and os.environ.get("CI") == "true":
        if (closing := _close_shared_fixtures(item)).failed:
            reports[-1] = closing
        else:
            item.user_properties[:] = [(FIRST_TRY, "\n".join(failures))]
            with turn(item, nextitem, is_alone=True):
                os.sync()  # What other tests have written would delay replicas' syncs.
                second = runtestprotocol(item, log=False, nextitem=nextitem)
            if not any(report.skipped for report in second):
                reports = second
    for report in reports:
        item.ihook.pytest_runtest_logreport(report=report)
    item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
    return True


def _close_shared_fixtures(item):
    """A fixture may find a wrong result at its end."""

    def close():
        item.session._setupstate.teardown_exact(None)
        _fail_if_late()

    call = pytest.CallInfo.from_call(close, "teardown", reraise=KeyboardInterrupt)
    return pytest.TestReport.from_item_and_call(item, call)


def pytest_terminal_summary(terminalreporter):
    repeated = {
        report.nodeid: text
        for outcome in ("passed", "failed", "error")
        for report in terminalreporter.getreports(outcome)
        for name, text in getattr(report, "user_properties", ())
        if name == FIRST_TRY
    }
    if repeated:
        terminalreporter.section("second tries, and the deadlines that were missed")
    for test, text in repeated.items():
        terminalreporter.write_line(f"{test}: {text}")
