"""One attempt to propose a batch, and what each of the library's answers means."""

import asyncio
from collections.abc import Callable

from cluster.batcher import AttemptOutcome, OnOutcome
from cluster.identity import Standing
from cluster.ledger import BatchResult
from cluster.raft.library import FAIL_REASON, now_s
from cluster.raft.node import RaftNode

# Maps the library's result codes to outcomes. In measurements, no proposal with the
# outcome REFUSED ended up in the log. About 6 % of those with the outcome UNKNOWN did.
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
    """Propose ``payload`` once, and pass the outcome to ``answer``.

    ``answer`` may never be called, so the caller needs a timeout. The returned function
    unregisters ``answer``; it does not withdraw the proposal.
    """
    core = node.core
    if node.identity.standing is Standing.EMPTY:
        # This replica has no cluster yet, so Raft is not running and would not answer.
        refusal = asyncio.get_running_loop().call_soon(
            answer, AttemptOutcome.REFUSED, None
        )
        return refusal.cancel

    fresh_until_s = now_s() + node.config.timing.near_s / 2

    def on_library(result: BatchResult | None, reason: int) -> None:
        if reason == FAIL_REASON.SUCCESS and not node.leader_contact.caught_up:
            # A replica that acknowledges a write must also be ready to serve reads, so
            # it must have caught up. If it applies a proposal soon after making it,
            # that proves that it has caught up. An old proposal proves nothing, so make
            # the batcher propose that batch again.
            if now_s() > fresh_until_s:
                reason = FAIL_REASON.UNKNOWN_OUTCOME
            else:
                core.has_applied_own = True
        answer(_OUTCOMES.get(reason, AttemptOutcome.UNKNOWN), result)

    core.propose(payload, on_library)
    return lambda: core.forget(on_library)
