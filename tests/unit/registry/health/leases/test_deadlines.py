"""Deadlines are returned when they are due, and not before."""

from registry.health.leases.deadlines import SPARE_ENTRIES, Deadlines


def test_due_items_are_returned_in_the_order_of_their_time() -> None:
    deadlines: Deadlines[str] = Deadlines()
    deadlines.put("b", 2.0)
    deadlines.put("a", 1.0)
    deadlines.put("c", 3.0)
    assert deadlines.next_s() == 1.0
    assert deadlines.pop_due(0.9, 9) == []
    assert deadlines.pop_due(2.0, 9) == ["a", "b"]
    assert "c" in deadlines
    assert len(deadlines) == 1


def test_the_last_time_given_for_an_item_counts() -> None:
    deadlines: Deadlines[str] = Deadlines()
    deadlines.put("a", 1.0)
    deadlines.put("a", 5.0)
    assert deadlines.pop_due(4.0, 9) == []
    deadlines.put("a", 2.0)
    deadlines.put("a", 2.0)
    assert deadlines.pop_due(9.0, 9) == ["a"]
    assert deadlines.pop_due(9.0, 9) == []


def test_dropped_items_are_not_returned() -> None:
    deadlines: Deadlines[str] = Deadlines()
    deadlines.put("a", 1.0)
    deadlines.drop("a")
    deadlines.drop("never there")
    assert deadlines.next_s() is None
    deadlines.put("a", 1.0)
    assert deadlines.pop_due(1.0, 9) == ["a"]


def test_a_limited_number_of_due_items_is_returned_at_once() -> None:
    deadlines: Deadlines[int] = Deadlines()
    for item in range(10):
        deadlines.put(item, 1.0)
    assert deadlines.pop_due(1.0, 4) == [0, 1, 2, 3]
    assert len(deadlines) == 6


def test_repeated_registrations_do_not_fill_the_heap() -> None:
    deadlines: Deadlines[str] = Deadlines()
    for number in range(10 * SPARE_ENTRIES):
        deadlines.put("a", 1e6 + number)
        deadlines.put(f"gone-{number}", 1e6)
        deadlines.drop(f"gone-{number}")
    assert deadlines.entries <= SPARE_ENTRIES + 2
    assert deadlines.pop_due(2e6, 9) == ["a"]
