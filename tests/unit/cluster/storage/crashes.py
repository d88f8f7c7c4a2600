"""A crash at a chosen file operation."""

import errno
from dataclasses import dataclass


class Crash(BaseException):
    """The process ends here."""


@dataclass
class Trip:
    """A hook that raises at the n-th operation."""

    at: int
    error: BaseException
    count: int = 0
    # Operations that find the disk full.
    full_at: range = range(0)

    def __call__(self, name: str) -> None:
        """Count an operation."""
        self.count += 1
        if self.count == self.at:
            raise self.error
        if self.count in self.full_at:
            raise OSError(errno.ENOSPC, f"no room for {name} (simulated)")
