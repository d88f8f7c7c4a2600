from collections.abc import Callable
from typing import Final

class FAIL_REASON:
    SUCCESS: Final[int]
    QUEUE_FULL: Final[int]
    MISSING_LEADER: Final[int]
    DISCARDED: Final[int]
    NOT_LEADER: Final[int]
    LEADER_CHANGED: Final[int]
    REQUEST_DENIED: Final[int]
    UNKNOWN_OUTCOME: Final[int]

# The library takes any keyword, and silently ignores a misspelled one.
class SyncObjConf:
    def __init__(
        self,
        *,
        autoTick: bool = ...,
        appendEntriesUseBatch: bool = ...,
        appendEntriesPeriod: float = ...,
        raftMinTimeout: float = ...,
        raftMaxTimeout: float = ...,
        leaderFallbackTimeout: float = ...,
        connectionTimeout: float = ...,
        commandsWaitLeader: bool = ...,
        commandsQueueSize: int = ...,
        dynamicMembershipChange: bool = ...,
        useFork: bool = ...,
        onStateChanged: Callable[[int, int], None] = ...,
    ) -> None: ...
