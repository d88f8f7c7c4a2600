"""The checker of contended services agrees with a search over all orders."""

import random
from collections.abc import Hashable

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.programs.chaos.checkers.linearizable import check_service
from tests.programs.chaos.evidence import DONE, REFUSED, UNKNOWN, Call
from tests.support.oracles.history import Operation
from tests.support.oracles.wgl import IMPOSSIBLE, check_key

S, X = "contended-0", "contended-0:1"


def call(op: str, service_id: str, invoked_s: float, returned_s: float = 0.0) -> Call:
    """Return a call that succeeded."""
    return Call(
        op=op,
        service_id=service_id,
        invoked_s=invoked_s,
        returned_s=returned_s or invoked_s + 0.1,
        client="one",
        replica="a",
        service=S,
        outcome=DONE,
        address=f"host-{service_id}:80",
    )


def shown(ids: str, invoked_s: float, returned_s: float = 0.0) -> Call:
    """Return a consistent list."""
    listed = tuple((f"{S}:{i}", f"host-{S}:{i}:80") for i in ids.split())
    made = call("list", "", invoked_s, returned_s)
    return replace(made, listed=listed, address="", is_consistent=True)


def executed(
    seed: int, *, count: int, ids: int = 3, unknowns: float = 0.1
) -> list[Call]:
    """Execute calls of three clients on a set, each at a moment while it is open."""
    dice = random.Random(seed)
    free_s = [0.0, 0.0, 0.0]
    planned = []
    for _ in range(count):
        client = free_s.index(min(free_s))
        invoked_s = free_s[client] + dice.random()
        returned_s = invoked_s + dice.random()
        free_s[client] = returned_s
        op = dice.choice(["register", "deregister", "heartbeat", "list"])
        is_lost = op in ("register", "deregister") and dice.random() < unknowns
        late_s = 20 * dice.random() if is_lost else 0.0
        at_s = dice.uniform(invoked_s, returned_s) + late_s
        planned.append((at_s, client, op, invoked_s, returned_s, is_lost))
    present: set[str] = set()
    calls = []
    for _, client, op, invoked_s, returned_s, is_lost in sorted(planned):
        service_id = f"{S}:{dice.randrange(ids)}"
        was_there = service_id in present
        if op == "list":
            listed = " ".join(i.split(":")[1] for i in present)
            made = shown(listed, invoked_s, returned_s)
        elif was_there or op == "register":
            made = call(op, service_id, invoked_s, returned_s)
        else:
            made = call(op, service_id, invoked_s, returned_s)
            made = replace(made, outcome=REFUSED, code="unknown_service_id")
        if is_lost:
            made = replace(made, outcome=UNKNOWN, code="")
        is_done = not is_lost or dice.random() < 0.5
        if op == "register" and is_done:
            present.add(service_id)
        if op == "deregister" and is_done:
            present.discard(service_id)
        calls.append(replace(made, client=f"{client}"))
    return calls


@given(st.integers(0, 10**6), st.integers(0, 60))
def test_history_of_a_real_set_is_accepted(seed: int, count: int) -> None:
    assert check_service(S, executed(seed, count=count)) is None


@given(st.integers(0, 10**6), st.integers(1, 20))
def test_it_agrees_with_a_search_over_all_orders(seed: int, number: int) -> None:
    calls = executed(seed, count=20, unknowns=0.2)
    turned = _turned(calls[number - 1])
    history = [*calls[: number - 1], turned, *calls[number:]]
    operations = [_operation(c) for c in history if _is_operation(c)]
    operations.sort(key=lambda o: o.invoked_s)

    found = check_key(S, operations, _step, initial=frozenset())

    assert (check_service(S, history) is None) == (found is None)


@given(st.integers(0, 10**6), st.integers(0, 20))
def test_one_wrong_list_of_a_sequence_is_found(seed: int, number: int) -> None:
    ids = random.Random(seed).sample(range(1, 9), 5)
    calls = [call("register", f"{S}:{i}", n) for n, i in enumerate(ids)]
    at = number % len(ids)
    right = shown(" ".join(map(str, ids[: at + 1])), at + 0.5)
    wrong = replace(right, listed=right.listed[1:])

    assert check_service(S, [*calls, right]) is None
    assert check_service(S, [*calls, wrong]) is not None


def _turned(made: Call) -> Call:
    if made.op == "list":
        return replace(made, listed=made.listed[1:] or ((X, "x:1"),))
    if made.outcome == DONE and made.op != "register":
        return replace(made, outcome=REFUSED, code="unknown_service_id")
    if made.outcome == REFUSED:
        return replace(made, outcome=DONE, code="")
    return replace(made, outcome=REFUSED, code="no_leader")


def _is_operation(made: Call) -> bool:
    return made.outcome != REFUSED or made.code == "unknown_service_id"


def _operation(made: Call) -> Operation:
    result: Hashable = made.outcome
    if made.op == "list":
        result = frozenset(i for i, _ in made.listed)
    end_s = None if made.outcome == UNKNOWN else made.returned_s
    return Operation(S, made.op, made.service_id, result, made.invoked_s, end_s)


def _step(state: Hashable, operation: Operation) -> Hashable:
    assert isinstance(state, frozenset)
    if operation.op == "list":
        return state if state == operation.result else IMPOSSIBLE
    one = {operation.argument}
    if operation.op == "register":
        return state | one
    is_there = operation.argument in state
    if operation.returned_s is not None and is_there != (operation.result == DONE):
        return IMPOSSIBLE
    return state - one if operation.op == "deregister" else state
