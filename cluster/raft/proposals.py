"""One attempt to propose a batch, and what each of the library's answers means."""

import asyncio
from collections.abc import Callable

from cluster.batcher import AttemptOutcome, OnOutcome
from cluster.identity import Standing
from cluster.ledger import BatchResult
from cluster.raft.library import FAIL_REASON, now_s
from cluster.raft.node import RaftNode

# Maps the library's result code for a proposal to the outcome that the batcher gets. We
# measured how often a proposal ended up in the log despite an error code: never for the
# codes that map to REFUSED, and in about 6 % of the cases for those that map to
# UNKNOWN.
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
            # Our proposal was applied, but this replica does not count as caught up
            # yet. It must catch up before it acknowledges a write, because it must then
            # be ready to serve reads, too. If we made the proposal only a moment ago,
            # applying it proves that we have caught up. An older proposal proves
            # nothing. In that case, report an unknown outcome, so that the batcher
            # proposes the batch again.
            if now_s() > fresh_until_s:
                reason = FAIL_REASON.UNKNOWN_OUTCOME
            else:
                core.has_applied_own = True
        answer(_OUTCOMES.get(reason, AttemptOutcome.UNKNOWN), result)

    core.propose(payload, on_library)
    return lambda: core.forget(on_library)
