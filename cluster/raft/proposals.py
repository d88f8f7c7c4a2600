"""One attempt to propose a batch, and what each of the library's answers means."""

import asyncio
from collections.abc import Callable

from cluster.batcher import AttemptOutcome, OnOutcome
from cluster.identity import Standing
from cluster.ledger import BatchResult
from cluster.raft.library import FAIL_REASON
from cluster.raft.node import RaftNode

# Maps the library's result codes to outcomes. In measurements, a refused entry was
# never in the log, and about 6 % of the entries with an unknown outcome were.
_OUTCOMES = {
    FAIL_REASON.SUCCESS: AttemptOutcome.DONE,
    FAIL_REASON.QUEUE_FULL: AttemptOutcome.OVERLOADED,
    FAIL_REASON.MISSING_LEADER: AttemptOutcome.REFUSED,
    FAIL_REASON.NOT_LEADER: AttemptOutcome.REFUSED,
    FAIL_REASON.REQUEST_DENIED: AttemptOutcome.REFUSED,
    FAIL_REASON.DISCARDED: AttemptOutcome.REFUSED,
    FAIL_REASON.LEADER_CHANGED: AttemptOutcome.UNKNOWN,
    FAIL_REASON.UNKNOWN_OUTCOME: AttemptOutcome.UNKNOWN,
}


def submit(node: RaftNode, payload: bytes, answer: OnOutcome) -> Callable[[], None]:
    """Propose once. ``answer`` may never be called; the returned function cancels the
    call.
    """
    core = node.core
    if node.identity.standing is Standing.EMPTY:  # no cluster yet, and no ticks
        refusal = asyncio.get_running_loop().call_soon(
            answer, AttemptOutcome.REFUSED, None
        )
        return refusal.cancel

    def on_library(result: BatchResult | None, reason: int) -> None:
        answer(_OUTCOMES.get(reason, AttemptOutcome.UNKNOWN), result)

    core.propose(payload, on_library)
    return lambda: core.forget(on_library)
