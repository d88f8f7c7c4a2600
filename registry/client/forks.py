"""State that each process needs for itself, also after a fork.

``os.register_at_fork`` is not enough: servers that fork in C, such as uWSGI, do not run
its hooks. So the library compares process ids wherever a program can enter it.
"""

import os
from collections.abc import Callable
from typing import Generic, TypeVar

T = TypeVar("T")


class PerProcess(Generic[T]):
    """Calling it returns this process's value, which the first call makes.

    It has no lock, as a thread of the parent process might have held it.
    """

    def __init__(self, make: Callable[[], T]) -> None:
        self._make = make
        self._values: dict[int, T] = {}
        # A child must not even free its parent's values: closing them would change the
        # selector and the connections that both processes share.
        self._inherited: list[T] = []

    def __call__(self) -> T:
        """Return the value; threads that ask at the same time get the same one."""
        pid = os.getpid()
        if pid not in self._values:
            self._values.setdefault(pid, self._make())
            # A later descendant may get the id of an ancestor that has ended.
            for other in self._values.copy().keys() - {pid}:
                self._inherited.append(self._values.pop(other, self._values[pid]))
        return self._values[pid]
