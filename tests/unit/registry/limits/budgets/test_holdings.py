"""Counting by user."""

from registry.limits.budgets.holdings import Holdings


def test_a_second_leak_leaves_some_of_the_reserve() -> None:
    held: Holdings[object] = Holdings()
    for user in ("first", "second"):
        while not held.refusal(user, 1_000):
            held.put(user, object())

    assert held.held_by("first") == 1_000
    assert held.refusal("first", 1_000) == "this client holds the most of them"
    assert held.refusal("second", 1_000) == "this client holds some of them"
    assert not held.refusal("third", 1_000)


def test_the_heaviest_user_changes_when_things_move_or_go() -> None:
    held: Holdings[str] = Holdings()
    held.put("address", "a", 5)
    held.put("shop", "b", 3)
    held.put("token", "a", 5)
    assert (held.heaviest(), held.used) == ("token", 8)

    held.remove("a")
    assert (held.heaviest(), held.used) == ("shop", 3)
