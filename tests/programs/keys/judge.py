"""Judges what the clients of keys and sessions have seen. It knows only their calls.

1. No session ends before twice its TTL after the sending of an acknowledged renewal,
   unless a client destroys it. An ended session never comes back.
2. No two clients have reason to believe that they hold one lock. If a holder does not
   unlock, the lock-delay passes before the next one gets the lock.
3. The history of each key is linearizable, with the ends of sessions as operations.
4. An index never goes back, and stands for one answer.
5. A blocking read ends soon after its replica has shown a change to another client.
6. In the end all sessions and lock-delays are over: see ``KeyClients.finish``.

The simulation and chaos share this judge. A write that gets 500 or no response may take
effect at any later time. If the search for a linearizable order gives up, that counts
as a violation.
"""

from bisect import bisect_left
from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator
from dataclasses import dataclass
from itertools import permutations
from math import inf
from operator import attrgetter
from typing import NamedTuple, cast

from tests.programs.keys.calls import ABSENT, KeyCall
from tests.support.oracles.history import Operation
from tests.support.oracles.wgl import IMPOSSIBLE, check_key

# Consul's promise. It is not imported, so that a change of the product shows here.
TTLS_PER_LIFE = 2
# A blocking read is late if its replica has served another call that began so long
# after the change, and the read still waits so long after that.
LATE_S = 0.5


class Violation(NamedTuple):
    """One broken promise."""

    at_s: float
    text: str


@dataclass(slots=True)
class Life:
    """What the clients know of one session."""

    opened: KeyCall
    # It must not end before this.
    safe_until_s: float
    # The last call that found it alive, and the first that found it gone.
    alive: KeyCall
    gone: KeyCall | None


def judge(calls: Iterable[KeyCall]) -> Iterator[Violation]:
    """Yield all violations."""
    calls = sorted(calls, key=attrgetter("invoked_s"))
    lives = {
        session: _life(of_session)
        for session, of_session in _by("session", calls).items()
    }
    for life in lives.values():
        yield from _judge_life(life)
    served = _by("replica", [call for call in calls if call.result is not None])
    for key, of_key in _by("key", calls).items():
        yield from _judge_holders(of_key, lives)
        yield from _judge_order(key, of_key, lives)
        reads = [call for call in of_key if call.op == "get" and call.result]
        yield from _judge_indexes(reads)
        yield from _judge_waits(reads, served)
    for call in calls:
        if call.op == "overdue":
            yield Violation(call.returned_s, f"OVERDUE: {call.value}")


def _by(field: str, calls: list[KeyCall]) -> dict[str, list[KeyCall]]:
    groups = defaultdict(list)
    for call in calls:
        if name := getattr(call, field):
            groups[name].append(call)
    return groups


# -- sessions and locks


def _life(calls: list[KeyCall]) -> Life:
    (opened,) = [call for call in calls if call.op == "open"]
    alive = [c for c in calls if c.result and c.op != "destroy"]
    renewed_s = max(c.invoked_s for c in alive if c.op in ("open", "renew"))
    ends_s = [call.invoked_s for call in calls if call.op == "destroy"]
    ends_s.append(renewed_s + TTLS_PER_LIFE * opened.ttl_s)
    signs = (("renew", False), ("info", False), ("destroy", True))
    gone = [call for call in calls if (call.op, call.result) in signs]
    first_gone = min(gone, key=attrgetter("returned_s"), default=None)
    return Life(opened, min(ends_s), alive[-1], first_gone)


def _judge_life(life: Life) -> Iterator[Violation]:
    if (gone := life.gone) is None:
        return
    if (early_s := life.safe_until_s - gone.returned_s) > 0:
        text = f"EARLY END: {gone} finds a session gone {early_s:.3f} s too soon"
        yield Violation(gone.returned_s, text)
    if life.alive.invoked_s > gone.returned_s:
        text = f"ENDED SESSION: {life.alive} finds it alive after {gone}"
        yield Violation(life.alive.returned_s, text)


def _judge_holders(calls: list[KeyCall], lives: dict[str, Life]) -> Iterator[Violation]:
    grants = [call for call in calls if call.op == "lock" and call.result]
    unlocked_s = {c.session: c.invoked_s for c in calls if c.op == "unlock"}
    for first, second in permutations(grants, 2):
        life, at_s = lives[first.session], second.returned_s
        if first.session == second.session or not (
            first.returned_s <= at_s < unlocked_s.get(first.session, inf)
        ):
            continue
        if at_s >= min(
            lives[second.session].safe_until_s, unlocked_s.get(second.session, inf)
        ):
            continue  # The answer came so late that it may be of an earlier holder.
        if at_s < life.safe_until_s:
            yield Violation(at_s, f"TWO HOLDERS: {first} and {second}")
        elif at_s < life.safe_until_s + life.opened.lock_delay_s:
            yield Violation(at_s, f"NO LOCK-DELAY: {second} follows {first}")


# -- linearizability


class _State(NamedTuple):
    value: str = ABSENT
    holder: str = ""
    # A lock-delay may still last.
    is_delayed: bool = False


def _judge_order(
    key: str, calls: list[KeyCall], lives: dict[str, Life]
) -> Iterator[Violation]:
    operations = [
        Operation(key, c.op, c, c.result, c.invoked_s, _known_end_s(c))
        for c in _without_spare_locks(calls)
        if c.op != "get" or c.result
    ]
    lockers = {
        c.session: None for c in calls if c.op == "lock" and c.result is not False
    }
    for life in map(lives.__getitem__, lockers):
        from_s = max(life.safe_until_s, life.alive.invoked_s)
        to_s = None if life.gone is None else life.gone.returned_s
        if to_s is not None:
            from_s = min(from_s, to_s)  # That is reported already.
        operations.append(Operation(key, "end", life.opened, True, from_s, to_s))
    operations.sort(key=attrgetter("invoked_s"))
    finding = check_key(key, operations, _step, initial=_State())
    if finding is None:
        return
    if finding.stuck is None:
        yield Violation(0.0, f"UNCHECKED: too many orders are possible for {key}")
    else:
        stuck = finding.stuck
        text = f"NOT LINEARIZABLE: no order explains the {stuck.op}: {stuck.argument}"
        yield Violation(stuck.invoked_s, text)


def _without_spare_locks(calls: list[KeyCall]) -> Iterator[KeyCall]:
    """Leave out the unanswered locks that an earlier one can stand for.

    A contender tries again and again while the cluster is down, and each try doubles
    the search. But a session takes a free lock once, and once more after each unlock.
    Leaving out an unanswered call only takes orders away, so it hides no violation.
    """
    read = {call.value for call in calls if call.op == "get"}
    unlocks = Counter(call.session for call in calls if call.op == "unlock")
    tries: Counter[str] = Counter()
    for call in calls:
        if call.op == "lock" and call.result is None and call.value not in read:
            tries[call.session] += 1
            if tries[call.session] > 1 + unlocks[call.session]:
                continue
        yield call


def _known_end_s(call: KeyCall) -> float | None:
    return None if call.result is None else call.returned_s


def _step(before: Hashable, operation: Operation) -> Hashable:
    state, call = cast(_State, before), cast(KeyCall, operation.argument)
    can_succeed, can_fail, after = _rule(state, operation.op, call)
    if operation.returned_s is None:  # Without an effect it need not be placed.
        return after if can_succeed and after != state else IMPOSSIBLE
    if operation.result:
        return after if can_succeed else IMPOSSIBLE
    return state if can_fail else IMPOSSIBLE


def _rule(state: _State, op: str, call: KeyCall) -> tuple[bool, bool, _State]:
    """Return whether an operation can succeed, whether it can fail, and its effect."""
    is_holder = state.holder == call.session
    match op:
        case "get":
            return state.value == call.value and is_holder, False, state
        case "set" | "delete":
            return True, False, _State(call.value)
        case "cas":
            is_same = state.value == call.known_value
            return is_same, not is_same, _State(call.value)
        case "lock":
            is_free = is_holder or not state.holder
            after = _State(call.value, call.session)
            return is_free, not is_free or state.is_delayed, after
        case "unlock":
            return is_holder, not is_holder, _State(call.value)
    assert op == "end"
    value = ABSENT if call.deletes_keys else state.value
    return True, False, _State(value, "", call.lock_delay_s > 0) if is_holder else state


# -- blocking reads


def _judge_indexes(reads: list[KeyCall]) -> Iterator[Violation]:
    for one, other in permutations(reads, 2):
        differ = (one.value, one.session) != (other.value, other.session)
        if one.index == other.index and differ:
            yield Violation(other.returned_s, f"SAME INDEX: {one} and {other}")
            return
        if one.returned_s < other.invoked_s and one.index > other.index:
            yield Violation(other.returned_s, f"INDEX GOES BACK: {other} after {one}")
            return


def _judge_waits(
    reads: list[KeyCall], served: dict[str, list[KeyCall]]
) -> Iterator[Violation]:
    """A replica may be paused or behind, so other calls show that it was not."""
    for wait in reads:
        known = wait.known_value, wait.known_session
        shown_s = [
            read.returned_s
            for read in reads
            if wait.known_index
            and read.replica == wait.replica
            and read.index > wait.known_index
            and (read.value, read.session) != known
        ]
        if not shown_s:
            continue
        calls, due_s = served[wait.replica], max(min(shown_s), wait.invoked_s) + LATE_S
        first, end = (
            bisect_left(calls, at_s, key=attrgetter("invoked_s"))
            for at_s in (due_s, wait.returned_s)
        )
        if any(c.returned_s + LATE_S < wait.returned_s for c in calls[first:end]):
            yield Violation(wait.returned_s, f"MISSED CHANGE: {wait} was not woken")
