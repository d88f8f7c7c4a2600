"""State that each process needs for itself, also after a fork.

``os.register_at_fork`` is not enough: servers that fork in C, such as uWSGI, do not run
its hooks. So the library compares process ids in each of its entry points.
"""

import os
from collections.abc import Callable


class PerProcess[T]:
    """Holds one value per process. The first call in a process creates the value.

    This class uses no lock, because a thread of the parent process might have held that
    lock during the fork.
    """

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[int, T] = {}
        # Keeps the values inherited from the parent process from being garbage
        # collected. Collecting them would close them, and so change the selector and
        # the connections that both processes share.
        self._inherited: list[T] = []

    def __call__(self) -> T:
        """Return this process's value. Concurrent threads get the same value."""
        pid = os.getpid()
        if pid not in self._values:
            self._values.setdefault(pid, self._make())
            # Remove the values of ancestor processes from the dict: a later descendant
            # may get the process id of an ancestor that has ended.
            for other in self._values.copy().keys() - {pid}:
                self._inherited.append(self._values.pop(other, self._values[pid]))
        return self._values[pid]
