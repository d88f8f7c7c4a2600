from collections.abc import Callable, Iterable
from random import Random

from pysyncobj.config import SyncObjConf
from pysyncobj.journal import Journal
from pysyncobj.node import Node
from pysyncobj.transport import Transport

# The globals that cluster/raft/library.py replaces.
PIPE_NOTIFIER_ENABLED: bool
createJournal: Callable[[str | None], Journal]
createPoller: Callable[[str], object]
monotonicTime: Callable[[], float]
pickle: object
random: Random

class SyncObj:
    def __init__(
        self,
        selfNode: Node,
        otherNodes: Iterable[Node],
        conf: SyncObjConf,
        *,
        transport: Transport,
    ) -> None: ...
    def doTick(self, timeToWait: float) -> None: ...
    def transferLeadership(self, node: Node) -> None: ...
    def _applyCommand(
        self, command: bytes, callback: object, commandType: int | None
    ) -> None: ...
    def _checkCommandsToApply(self) -> None: ...
    def _SyncObj__applyLogEntries(self) -> None: ...
    def _SyncObj__connectedToAnyone(self) -> bool: ...
    def _SyncObj__sendAppendEntries(self) -> None: ...
    def _SyncObj__setCurrentTerm(
        self, term: int, votedForNodeId: str | None
    ) -> None: ...
    def _SyncObj__setState(self, newState: int) -> None: ...
