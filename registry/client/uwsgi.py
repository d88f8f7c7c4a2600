"""Detects when uWSGI does not let a thread run in the background.

- uWSGI's first process loads the application, and then forks without taking Python's
  locks. If a thread holds the GIL at that moment, or only waits for it, the new worker
  hangs.
- Before 2.0.27, and without ``enable-threads``, a worker keeps the GIL while it waits
  for a request. Threads run only during requests.
"""

import os
import sys
from contextlib import suppress
from typing import Any


def may_fork() -> bool:
    """True if uWSGI may fork this process at any time."""
    server = _server()
    if server is None or server.worker_id():
        return False
    # The master process is the one that forks. If uWSGI runs without a master, its
    # first process forks the workers, and only then becomes a worker itself. This
    # process is not a worker yet, so it may still fork.
    return os.getpid() == server.masterpid() or not server.masterpid()


def stops_threads() -> bool:
    """True if uWSGI keeps this process from running a thread in the background.

    Our thread can then run only while the program is waiting for a result from it.
    """
    server = _server()
    return server is not None and (may_fork() or not server.has_threads)


def leave_server() -> None:
    """Detach a forked child from uWSGI: close uWSGI's sockets and drop its module."""
    server = _server()
    for descriptor in getattr(server, "sockets", ()):
        with suppress(OSError):
            os.close(descriptor)
    sys.modules.pop("uwsgi", None)


def _server() -> Any:
    """Return uWSGI's module, which exists only inside the server."""
    server = sys.modules.get("uwsgi")
    # The tests of applications may put a mock module into ``sys.modules``.
    return server if isinstance(getattr(server, "has_threads", None), int) else None
