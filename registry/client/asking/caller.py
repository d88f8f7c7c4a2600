"""The name that a client sends, so that the registry can show who calls a service.

Many programs register with one client and call with another, so this module keeps a
global record of the process's open clients. A forked child keeps its parent's record,
because a worker belongs to the same service as its parent.
"""

import os
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

CALLER_HEADER = "X-Registry-Caller"
CALLER_SETTING = "SERVICE_REGISTRY_CALLER"
# The registry does not record a client with this name as a caller.
NO_CALLER = "-"
MAX_NAME_CHARS = 255
FOLLOWS_POLICIES = {"X-Registry-Policies": "1"}

_is_unnoted = ContextVar("is_unnoted", default=False)
_fails_over = ContextVar("fails_over", default=False)
# The caller names of this process's open clients, in the order of their creation.
# Threads share this dict without a lock, so they iterate over a copy.
_open: dict[weakref.ref[CallerName], None] = {}


@contextmanager
def unnoted(is_unnoted: bool = True) -> Iterator[None]:
    """Tell the registry not to record the client as a caller for these requests.

    This applies to the requests made in the ``with`` block, and in the tasks that the
    block creates.
    """
    before = _is_unnoted.set(is_unnoted)
    try:
        yield
    finally:
        _is_unnoted.reset(before)


@contextmanager
def failing_over(fails_over: bool) -> Iterator[None]:
    """Tell the registry that this client applies the failover policies itself.

    This applies to the reads in the ``with`` block. Normally, when a read finds no
    instance, the registry marks the service as down. But for a read in this block, the
    registry does not mark a service as down if that service has a failover policy.
    """
    before = _fails_over.set(fails_over)
    try:
        yield
    finally:
        _fails_over.reset(before)


def policies_header() -> dict[str, str]:
    """Return the header for "this client applies failover policies itself".

    The result is empty outside a ``failing_over(True)`` block.
    """
    return FOLLOWS_POLICIES if _fails_over.get() else {}


class CallerName:
    """The caller name of one client.

    The name is the first of these that exists: the configured name, the service that
    the client has registered, or a service that another client of this process has
    registered.
    """

    def __init__(self, given: str = "") -> None:
        """Raises ValueError for a name that does not fit into a header."""
        self._given = (given or os.environ.get(CALLER_SETTING, "")).strip()
        if not _fits(self._given):
            raise ValueError(
                f"{'caller' if given else CALLER_SETTING} must be a printable text of"
                f" at most {MAX_NAME_CHARS} characters"
            )
        # The first service that the client keeps registered.
        self._kept = ""
        # The service that the client has registered with ``register``; None if there is
        # none. It is "" if the client has registered several services. Such a client
        # registers on behalf of other programs, so none of those names is its own.
        self._single: str | None = None
        self._pid = os.getpid()
        self.name = self._best_name()
        # Called when the name changes, from any thread.
        self.on_change: Callable[[], None] = lambda: None
        _open[weakref.ref(self, lambda dead: _open.pop(dead, None))] = None

    def header(self) -> dict[str, str]:
        """Return the header for a request of the running task."""
        name = NO_CALLER if _is_unnoted.get() else self.name
        return {CALLER_HEADER: name} if name else {}

    def registered(self, service: str, *, is_kept: bool) -> None:
        """Record a registration. ``is_kept`` is True if the library renews it."""
        service, before = str(service).strip(), (self._kept, self._single)
        if not _fits(service):
            return
        if is_kept:
            self._kept = self._kept or service
        else:
            self._single = service if self._single in (None, service) else ""
        if (self._kept, self._single) != before:
            for caller in _open_callers():
                caller._rename()

    def close(self) -> None:
        """Remove this client from the record of the process's open clients.

        Other clients can then no longer use this client's service as their own caller
        name.
        """
        _open.pop(weakref.ref(self), None)

    def _rename(self) -> None:
        before, self.name = self.name, self._best_name()
        if self.name != before and self._pid == os.getpid():
            self.on_change()

    def _best_name(self) -> str:
        return self._given or self._kept or self._single or self._of_process()

    @staticmethod
    def _of_process() -> str:
        callers = _open_callers()
        names = [*(one._kept for one in callers), *(one._single for one in callers)]
        return next(filter(None, names), "")


def _open_callers() -> list[CallerName]:
    return [caller for ref in _open.copy() if (caller := ref())]


def _fits(name: str) -> bool:
    return name.isprintable() and len(name) <= MAX_NAME_CHARS
