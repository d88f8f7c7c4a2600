"""Parsers of single settings: valid values, and messages for others."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.members import MAX_MEMBERS
from registry.config.parsers import (
    address,
    count,
    in_home,
    one_of,
    parse_advertise,
    parse_flag,
    parse_node_id,
    parse_path,
    parse_peers,
    parse_secret,
    parse_text,
    parse_web_url,
    seconds,
)
from registry.config.rules import MEMBER_COUNTS
from registry.config.settings import Address
from registry.config.table import SETTINGS

DURATION = seconds(min_s=0.1, max_s=600)


@pytest.mark.parametrize(
    ("given_value", "expected"),
    [
        (30, 30.0),
        (1.5, 1.5),
        ("30", 30.0),
        (" 500ms ", 0.5),
        ("5m", 300.0),
        ("2 s", 2.0),
        ("1m30s", 90.0),
        ("1.5 Minutes", 90.0),
        ("1_00", 100.0),
    ],
)
def test_durations_are_numbers_of_seconds_or_carry_a_unit(
    given_value: object, expected: float
) -> None:
    assert DURATION(given_value) == expected


@pytest.mark.parametrize(
    "wrong",
    ["", "x", "-1", "1e3", "nan", "inf", 0, 601, True, None, [], 10**400, float("nan")],
)
def test_message_for_a_wrong_duration_has_the_range(wrong: object) -> None:
    with pytest.raises(ValueError, match=r"0\.1 to 600 seconds"):
        DURATION(wrong)


def test_commas_in_numbers_have_their_own_message() -> None:
    for parse in (DURATION, count(min_count=1, max_count=5000)):
        for text in ("1,5", "1,000"):
            with pytest.raises(ValueError, match=r"comma: write 1\.5 for"):
                parse(text)


def test_long_duration_is_refused_quickly() -> None:
    with pytest.raises(ValueError, match="seconds"):
        DURATION("1" * 50 + "!")


def test_zero_is_allowed_if_it_has_a_meaning() -> None:
    assert seconds(min_s=1, max_s=9, zero="never")("0") == 0.0


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("0.0.0.0:8100", Address("0.0.0.0", 8100)),
        ("h1:8100", Address("h1", 8100)),
        ("[::1]:8100", Address("::1", 8100)),
        ("[fe80::1%eth0]:1", Address("fe80::1%eth0", 1)),
        ("my_host-1.svc.local:65535", Address("my_host-1.svc.local", 65535)),
    ],
)
def test_addresses_are_host_and_port(text: str, expected: Address) -> None:
    parsed = address()(text)

    assert parsed == expected
    assert str(parsed) == text


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("8100", "port is missing"),
        ("host:", "port is missing"),
        (":8100", "host is missing"),
        ("::1:8100", "in brackets"),
        ("0.0.0.0:8100:8100", "with one colon"),
        ("[::1]", "port is missing"),
        ("[host]:1", "IPv6"),
        ("[::::]:8100", "IPv6"),
        ("[1:2]:8100", "IPv6"),
        ("999.1.1.1:8100", "not a host"),
        ("1.2.3:8100", "not a host"),
        ("web.1:8100", "not a host"),
        ("host:http", "not a port number"),
        ("host:0", "1 to 65535"),
        ("host:65536", "1 to 65535"),
        ("https://host:80", "without https://"),
        ("http://host:80/x", "not a port"),
        ("a b:80", "not a host"),
        (8100, "must be text"),
    ],
)
def test_message_for_a_wrong_address_has_the_reason(text: object, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        address()(text)


@pytest.mark.parametrize(
    "text", ["8100", 8100, ":8100", "*:8100", "http://0.0.0.0:8100/", "tcp://:8100"]
)
def test_own_address_may_be_as_other_servers_write_it(text: object) -> None:
    assert address(is_own=True)(text) == Address("0.0.0.0", 8100)


def test_peers_can_be_text_or_an_object() -> None:
    text = parse_peers("a=h1:8101, b=[::1]:8102,c=h3:8103,")

    for other in (
        "a=h1:8101 b=[::1]:8102  c=h3:8103",
        "a=h1:8101\r\nb=[::1]:8102\r\nc=h3:8103\r\n",
        "a = http://h1:8101; b = http://[::1]:8102; c = tcp://h3:8103",
    ):
        assert parse_peers(other) == text
    assert text == parse_peers({"a": "h1:8101", "b": "[::1]:8102", "c": "h3:8103"})
    assert text["b"] == ("::1", 8102)
    assert list(text) == ["a", "b", "c"]


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        ("h1:8101", "must be id=host:port"),
        (",,", "names no member"),
        ("a=h1", "member 'a': must be host:port"),
        ("a=h:1,a=h:2", "'a' is listed twice"),
        ("=h:1", "member ''"),
        ("a/b=h:1", "member 'a/b'"),
        ({"a": 5}, "member 'a': must be text"),
        (["a"], "must be id=host:port"),
        ([5], "must be a=host1:8101"),
        (",".join(f"n{i}=h:{i + 1}" for i in range(65)), "more than 64"),
    ],
)
def test_message_for_wrong_peers_names_the_member(value: object, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        parse_peers(value)


@pytest.mark.parametrize("word", ["1", "TRUE", "yes", "On", True, 1])
def test_flags_have_several_spellings(word: object) -> None:
    assert parse_flag(word) is True


def test_choices_have_several_spellings() -> None:
    for word in ("round_robin", "Round-Robin", "roundRobin", "round robin"):
        assert one_of("round_robin", "p2c")(word) == "round_robin"


def test_whole_numbers_have_several_spellings() -> None:
    for number in (1000, 1000.0, "1000", "1_000", " 1000 ", "1000.0"):
        assert count(min_count=1, max_count=5000)(number) == 1000


def test_paths_begin_at_home_like_in_a_shell() -> None:
    assert in_home("~/data", "/home/me/") == "/home/me/data"
    assert in_home("/data/~", "/home/me") == "/data/~"
    for path, home in (("~you/data", "/home/me"), ("~/data", "")):
        with pytest.raises(ValueError, match="write the path in full"):
            in_home(path, home)
    with pytest.raises(ValueError, match="a Windows path"):
        parse_path("C:\\data")
    with pytest.raises(ValueError, match="and not its content"):
        parse_path("-----BEGIN PRIVATE KEY-----\nMII")


def test_the_end_of_a_line_is_no_part_of_a_secret() -> None:
    assert parse_secret(" pa55 \r\n") == " pa55 "


def test_other_parsers_refuse_invalid_values() -> None:
    with pytest.raises(ValueError, match="true or false"):
        parse_flag("maybe")
    with pytest.raises(ValueError, match="a, b"):
        one_of("a", "b")("c")
    with pytest.raises(ValueError, match="whole number from 1 to 5"):
        count(min_count=1, max_count=5)("2.5")
    with pytest.raises(ValueError, match="63 letters"):
        parse_node_id("x" * 64)
    with pytest.raises(ValueError, match="control"):
        parse_text("a\nb")


def test_web_addresses_must_not_contain_a_password() -> None:
    assert parse_web_url("https://h.example/odata/") == "https://h.example/odata"
    assert parse_advertise("h:8100") == "http://h:8100"
    with pytest.raises(ValueError, match="user or password"):
        parse_web_url("https://u:p@h")
    with pytest.raises(ValueError, match="http://"):
        parse_web_url("ftp://h")
    with pytest.raises(ValueError, match="URL"):
        parse_web_url("http://h:x")


@given(
    st.recursive(
        st.none() | st.booleans() | st.integers() | st.floats() | st.text(),
        lambda inner: st.lists(inner) | st.dictionaries(st.text(), inner),
        max_leaves=5,
    )
)
def test_parsers_raise_nothing_but_value_error(value: object) -> None:
    for setting in SETTINGS:
        with suppress(ValueError):
            setting.parse(value)


def test_settings_allow_as_many_members_as_the_cluster():
    assert max(MEMBER_COUNTS) == MAX_MEMBERS
