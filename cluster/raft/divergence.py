"""Detects replicas whose states have diverged, by comparing CRCs at equal indexes."""

from collections import OrderedDict
from collections.abc import Callable
from typing import NoReturn

from cluster.ledger import Ledger

MAX_EXPECTED = 16


class Divergence:
    """Ends the process if this replica's state differs from the leader's.

    Each replica's ledger keeps a running checksum (CRC) of the outcomes of all applied
    commands. This class compares our checksum with the leader's, at the same log index.
    """

    def __init__(self, ledger: Ledger, fatal: Callable[[str], NoReturn]) -> None:
        self._ledger = ledger
        self._fatal = fatal
        self._expected: OrderedDict[int, int] = OrderedDict()
        # The number of CRC comparisons so far, for the metrics.
        self.compared = 0

    def newest(self) -> tuple[int, int]:
        """Return our newest (index, CRC), or (0, 0) if we have no CRC yet."""
        checks = self._ledger.checks
        return next(reversed(checks.items())) if checks else (0, 0)

    def leader_said(self, index: int, crc: int) -> None:
        """Compare the leader's CRC at ``index`` with our own CRC at that index.

        If we have not applied ``index`` yet, the comparison waits until we have.
        """
        if index == 0:
            return
        if index in self._ledger.checks:
            self._compare(index, crc)
        elif index > self._ledger.index:
            self._expected[index] = crc
            if len(self._expected) > MAX_EXPECTED:
                self._expected.popitem(last=False)

    def applied(self, index: int) -> None:
        """After applying ``index``, compare our CRC with the leader's, if known."""
        if self._expected:
            crc = self._expected.pop(index, None)
            if crc is not None:
                self._compare(index, crc)

    def _compare(self, index: int, crc: int) -> None:
        self.compared += 1
        ours = self._ledger.checks.get(index)
        if ours is not None and ours != crc:
            self._fatal(
                f"diverged: at index {index} our CRC is {ours}, the leader's {crc}"
            )
