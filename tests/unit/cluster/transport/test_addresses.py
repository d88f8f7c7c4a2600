"""Where a peer is looked for: where it says that it is, and where the settings say."""

import pytest

from cluster.transport.addresses import (
    MAX_GUESSES,
    MAX_TRIES,
    AddressBook,
    parse,
    render,
)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("host1:8101", ("host1", 8101)),
        ("10.0.0.1:1", ("10.0.0.1", 1)),
        ("[fd00::1]:8101", ("fd00::1", 8101)),
        ("", None),
        ("host1", None),
        (":8101", None),
        ("host1:0", None),
        ("host1:65536", None),
        ("host1:-1", None),
        ("host1:٣", None),
        ("host1:" + "9" * 10_000, None),
    ],
)
def test_only_valid_addresses_are_parsed(
    text: str, address: tuple[str, int] | None
) -> None:
    assert parse(text) == address


def test_the_address_in_the_hello_comes_before_the_configured_one() -> None:
    book = AddressBook({"b": ("host2", 8101)})
    assert book.of("b") == [("host2", 8101)]
    book.learn("b", "host2:8101")
    assert book.of("b") == [("host2", 8101)]
    book.learn("b", "host9:8101")
    book.learn("b", "nonsense")

    assert book.of("b") == [("host9", 8101), ("host2", 8101)]
    assert book.of("c") == []


def test_the_host_that_a_peer_connected_from_comes_after_the_names() -> None:
    book = AddressBook({"b": ("host2", 8101)})
    book.learn("b", "host9:8109")
    book.meet("b", "10.0.0.2")
    book.meet("c", "10.0.0.3")  # its port is unknown

    assert book.of("b") == [("host9", 8109), ("host2", 8101), ("10.0.0.2", 8109)]
    assert book.of("c") == []


def test_where_others_reach_a_peer_comes_last_until_the_peer_is_met() -> None:
    book = AddressBook({"b": ("host2", 8101)})
    book.meet("b", "10.0.0.2")
    told = ("10.0.0.3:8101", "10.0.0.2:8101", "?", "host3:8101")
    new = [book.hint("b", text) for text in told]
    before = book.of("b")
    book.meet("b", "10.0.0.4")

    assert new == [True, False, False, False]
    assert before == [("host2", 8101), ("10.0.0.2", 8101), ("10.0.0.3", 8101)]
    assert book.of("b") == [("host2", 8101), ("10.0.0.4", 8101)]


def test_an_address_is_given_up_if_another_replica_has_it_but_a_name_is_not() -> None:
    book = AddressBook({"b": ("host2", 8101)})
    book.meet("b", "10.0.0.2")
    for address in book.of("b"):
        book.failed("b", address, is_other=True)

    assert book.of("b") == [("host2", 8101)]


def test_an_address_without_a_name_is_given_up_after_many_failures() -> None:
    book = AddressBook({"b": ("host2", 8101)})
    book.meet("b", "10.0.0.2")
    for _ in range(MAX_TRIES - 1):
        book.failed("b", ("10.0.0.2", 8101))
    before = len(book.of("b"))
    book.failed("b", ("10.0.0.2", 8101))

    assert (before, len(book.of("b"))) == (2, 1)


def test_few_addresses_are_kept_for_one_peer() -> None:
    book = AddressBook({"b": ("host2", 8101)})
    for number in range(100):
        book.hint("b", f"10.0.0.{number}:8101")

    assert len(book.of("b")) == 1 + MAX_GUESSES
    assert book.of("b")[-1] == ("10.0.0.99", 8101)


def test_an_address_is_rendered_as_it_is_parsed() -> None:
    for address in (("host2", 8101), ("10.0.0.2", 1), ("fd77::2", 8101)):
        assert parse(render(address)) == address
