"""A socket that a test leaves open fails that test.

Python warns of such a socket only when it collects it, during some later test. A
collection after each test would be slow, and would miss what is still referenced. So
this plugin notes each new socket, and looks at it when the test has ended.

A fixture that tests share may own a socket that one of them has opened. If such a
socket is still referenced, it may stay until the module ends.
"""

import gc
import os
import socket
import sys
import time
import warnings
import weakref

import pytest

from bench.launchers.ports import ReservedSocket

# A thread of a fake server may close its socket just after the test.
MOMENT_S, GRACE_S = 0.05, 5.0

# Each socket with the test that has opened it: those of this test, and of earlier ones.
_new = []
_shared = []
# Kept, so that no later test gets their warnings. Closing could break their owners.
_reported = []


def pytest_sessionstart(session):
    create = socket.socket.__init__

    def create_and_note(self, *arguments, **options):
        create(self, *arguments, **options)
        test = os.environ.get("PYTEST_CURRENT_TEST")
        may_stay = isinstance(self, ReservedSocket) or _wakes_a_loop(sys._getframe(1))
        if test and not may_stay:
            _new.append((weakref.ref(self), test))

    patch = pytest.MonkeyPatch()
    patch.setattr(socket.socket, "__init__", create_and_note)
    session.config.add_cleanup(patch.undo)


def _wakes_a_loop(creator):
    """The event loops of gRPC and of the blocking client serve the whole process."""
    if creator.f_code.co_name != "socketpair":
        return False
    return creator.f_back.f_globals["__name__"].startswith(("grpc.", "asyncio."))


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item, nextitem):
    try:
        yield
    finally:
        leaks = _leaks_of(item, nextitem)
    if leaks:
        pytest.fail("\n".join(leaks), pytrace=False)


def _leaks_of(item, nextitem):
    suspects = _still_open(_new)
    _new.clear()
    if nextitem is None or nextitem.path != item.path:
        suspects += _shared
        _shared.clear()
    elif _shares_a_fixture(item):
        _shared.extend(suspects)
        return _collect_garbage() if suspects else []
    if not (suspects := _still_open(suspects, wait_s=MOMENT_S)):
        return []
    # urllib3 closes its sockets when their pool is collected. That gives no warning.
    leaks = _collect_garbage()
    for reference, test in _still_open(suspects, wait_s=GRACE_S):
        _reported.append(reference())
        leaks.append(f"{test} has left a socket open: {_reported[-1]!r}")
    return leaks


def _still_open(sockets, wait_s=0.0):
    end_s = time.monotonic() + wait_s
    while True:
        sockets = [pair for pair in sockets if _is_open(pair[0]())]
        if not sockets or time.monotonic() >= end_s:
            return sockets
        time.sleep(0.005)


def _is_open(one):
    return one is not None and one.fileno() >= 0


def _shares_a_fixture(item):
    return any(
        definitions[-1].scope in ("class", "module")
        for definitions in item._fixtureinfo.name2fixturedefs.values()
    )


def _collect_garbage():
    """Return the warnings that would otherwise have failed a later test."""
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always", ResourceWarning)
        gc.collect()
    return [str(warning.message) for warning in caught]
