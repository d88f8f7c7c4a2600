"""Judges what the resource has recorded. Pure.

1. Each fence belongs to one worker, and each turn has a higher one than all before.
2. A worker does nothing under its lock once a later turn has begun, whether or not the
   fence refuses it. No lock can stop a paused holder, so one write after a pause is
   excused. A busy machine can cause such a pause, too.
3. Each fault has had its effect, and other turns have followed, during it and after it.
4. No list of the service has two leaders.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.programs.locks.resource import Event

# The library stops a third of the TTL early, so no shorter pause can cause an overlap.
PAUSE_S = 0.5


class Fault(NamedTuple):
    kind: str
    # The turn that it has hit.
    worker: str
    fence: int
    began_s: float
    healed_s: float
    # By how much the term of Raft has grown meanwhile.
    terms: int


@dataclass
class Evidence:
    events: list[Event] = field(default_factory=list)
    faults: list[Fault] = field(default_factory=list)
    # For each list of the service, the ports of the instances with the tag `leader`.
    leaders: list[tuple[int, ...]] = field(default_factory=list)


def violations(evidence: Evidence) -> list[str]:
    found = list(_of_turns(evidence.events))
    for fault in evidence.faults:
        found += [
            f"{fault.kind} at fence {fault.fence}: {text}"
            for text in _of_fault(fault, evidence.events)
        ]
    found += [f"two leaders: {ports}" for ports in evidence.leaders if len(ports) > 1]
    return list(dict.fromkeys(found))


def first_writes(events: Sequence[Event]) -> list[Event]:
    """Return the beginning of each turn."""
    turns: dict[int, Event] = {}
    for event in events:
        if event.verb == "write":
            turns.setdefault(event.fence, event)
    return list(turns.values())


def _of_turns(events: Sequence[Event]) -> Iterator[str]:
    # The last two events of each turn.
    turns: dict[int, list[Event]] = {}
    newest = 0
    for event in events:
        worker, fence = event.worker, event.fence
        if event.verb == "lost":
            continue
        before = turns.get(fence, [])
        turns[fence] = [*before[-1:], event]
        if not before:
            if fence < newest:
                yield f"{worker} got the fence {fence} after {newest}"
        elif before[-1].worker != worker or before[-1].verb == "end":
            yield f"the fence {fence} was granted twice"
        elif fence < newest:
            # The end of a turn may follow the excused write.
            since = before[0] if event.verb == "end" else before[-1]
            if event.at_s - since.at_s < PAUSE_S:
                yield f"overlap: {worker} went on with {fence} after {newest} had begun"
        newest = max(newest, fence)


def _of_fault(fault: Fault, events: Sequence[Event]) -> Iterator[str]:
    later = [turn for turn in first_writes(events) if turn.fence > fault.fence]
    if not any(turn.at_s < fault.healed_s for turn in later):
        yield "no turn began during the fault"
        return
    if not any(turn.at_s > fault.healed_s for turn in later):
        yield "no turn began after the fault"
    own = {event.verb: event.at_s for event in events if event.fence == fault.fence}
    if "leader" in fault.kind and not fault.terms:
        yield "no other replica took the lead"
    if fault.kind == "kill holder" and "end" in own and "lost" not in own:
        yield "the holder has ended its turn in order"
    # A command goes on while `registry lock` is paused, so rule 2 demands its end.
    is_paused = fault.kind == "pause holder" and not fault.worker.startswith("command")
    if is_paused and not {"refused", "lost"} <= own.keys():
        yield "the holder was not refused, or got no LockLost"
    if fault.kind.startswith("cut off holder"):
        if "lost" not in own:
            yield "the holder got no LockLost"
        elif (late_s := own["lost"] - later[0].at_s) > 0:
            yield f"LockLost came {late_s:.2f} s after the next grant"
