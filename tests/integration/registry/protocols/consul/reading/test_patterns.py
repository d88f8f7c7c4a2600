"""The patterns of ``matches``: RE2's syntax, and the results of 0.3.0."""

import gc
from collections.abc import Iterable
from contextlib import suppress
from random import Random

import pytest
import re2

from registry.protocols.consul.reading.filtering.pattern_length import (
    written_out_length,
)
from registry.protocols.consul.reading.filtering.patterns import MAX_CACHED, Patterns
from tests.integration.registry.protocols.consul.reading import released_patterns
from tests.support.examples import examples

# A pattern and its texts share a few characters, so that many texts match.
ALPHABETS = (
    "aAb",
    "kK\u212asS\u017f",
    "éÉÿµĀß",
    "\U00010400\U00010428\U0010ffff",
    "\n\v\t \r\f\x1c\x85\xa0\0",
    "-^:&~|_.[]\\{},1",
    "\ud800\udfff\x7f\x80\u0663",
)


def random_pattern(random: Random, alphabet: str, depth: int = 0) -> str:
    def character() -> str:
        if random.random() < 0.8:
            return random.choice(alphabet)
        return "\\" + random.choice(alphabet + "dswDSWnt")

    def part() -> str:
        kind = random.choice("^$||([[.cccc")
        if kind in "^$|":
            return kind
        if kind == "(":
            inner = random_pattern(random, alphabet, depth + 1)
            return random.choice(("({})", "(?:{})", "({})?", "({})??")).format(inner)
        atom = "." if kind == "." else character()
        if kind == "[":
            forms = ("[{}{}]", "[^{}{}]", "[{}-{}]", "[^{}-{}-]")
            atom = random.choice(forms).format(atom, character())
        return atom + random.choice(("", "", "", "", "*", "+", "?", "*?", "+?", "??"))

    return "".join(part() for _ in range(random.randint(0, 4 - depth)))


def assert_as_released(pattern: str, texts: Iterable[str]) -> None:
    old, new = released_patterns.compile_pattern(pattern), Patterns().compile(pattern)
    assert [text for text in texts if old(text) != new(text)] == [], ascii(pattern)


def test_random_patterns_of_the_last_release_keep_their_results() -> None:
    random, compared = Random(1), 0
    while compared < examples(1_200):
        alphabet = random.choice(ALPHABETS)
        form = random.choice(("{}", "^({})$", "(?i){}", "(?i)^({})$"))
        pattern = form.format(random_pattern(random, alphabet))
        try:
            released_patterns.compile_pattern(pattern)
        except ValueError:
            continue
        texts = ("".join(random.choices(alphabet, k=n % 5)) for n in range(10))
        assert_as_released(pattern, texts)
        compared += 1


@pytest.mark.parametrize(
    "pattern",
    [
        *(r"\s", r"[^\S]", r"[^\s\S]", r"\é", "a$", "^.$", "\ud800", "[Kk]|b"),
        *("a|[Aa]", "(?i)é", "(?i)[^k]", r"(?i)\s|s", "(?i)[Ā-\U00010400]"),
    ],
    ids=ascii,
)
def test_odd_patterns_of_the_last_release_keep_their_results(pattern: str) -> None:
    assert_as_released(pattern, ["", "a\n", *"".join(ALPHABETS)])


@pytest.mark.parametrize("sources", [["." * 128], [".."] * 64], ids=len)
def test_the_largest_filters_of_the_last_release_fit(sources: list[str]) -> None:
    assert all(test("é" * 128) for test in map(Patterns().compile, sources))


@pytest.mark.parametrize(
    ("pattern", "matching", "other"),
    [
        ("^[0-9]{1,2}[.]", "12.0", "123.0"),
        (r"^(\d+\.)+$", "1.2.", "1.2"),
        (r"\bweb\b", "a-web", "cobweb"),
        ("[[:alpha:]]", "x", ":]"),
        (r"^\pL+$", "é", "1"),
        (r"^\pL+-\pL+$", "é-ß", "é-1"),
        ("^.{1,255}$", "é" * 255, "é" * 256),
        ("(?i:münchen)", "MÜNCHEN", "MUNCHEN"),
        ("(a+)+b", "aab", "a" * 100),  # Backtracking would take years.
    ],
)
def test_the_syntax_of_consul_works(pattern: str, matching: str, other: str) -> None:
    matches = Patterns().compile(pattern)

    assert matches(matching)
    assert not matches(other)


@pytest.mark.parametrize(
    ("pattern", "message"),
    [
        *(("(a", r"^missing \)$"), ("[z-a]", '"z-a"'), (r"\pL{99}", "128 KiB")),
        *(("([ -~]*){700}#", "written out"), ("(a{30}){30}", "written out")),
    ],
)
def test_a_wrong_pattern_is_explained_only_to_the_client(
    pattern: str, message: str, capfd: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(ValueError, match=message):
        Patterns().compile(pattern)

    assert capfd.readouterr().err == ""


def test_the_patterns_of_a_filter_share_their_length() -> None:
    patterns = Patterns()
    patterns.compile("a{200}")

    with pytest.raises(ValueError, match="written out"):
        patterns.compile("b{200}")


@pytest.mark.parametrize(
    ("pattern", "length"),
    [
        *(("[0-9]{1,3}", 3), ("(ab){2,}c", 7), ("a{9}(?i){9}", 81), (r"\Qa(\E{9}", 10)),
        *((r"[]{9}]\{9}", 4), (r"\x{100}\p{Greek}{2}", 3), ("(?P<n>a*){9}", 27)),
    ],
)
def test_counts_are_written_out(pattern: str, length: int) -> None:
    assert written_out_length(pattern) == length


@pytest.mark.slow
def test_no_random_pattern_is_much_larger_than_its_written_out_length() -> None:
    parts = [*"ab()()|*?[]{}\\", "(?:", "(?i)", r"\Q", r"\E", "[[:digit:]]", r"\d"]
    parts += ["{99}", "{0,99}", "{99,}", "){99}", "]{99}"]
    options = re2.Options()
    options.never_capture, options.log_errors = True, False
    random, compared = Random(1), 0
    while compared < examples(4_000):
        pattern = "".join(random.choices(parts, k=random.randint(1, 8)))
        length = written_out_length(pattern)
        with suppress(re2.error):
            # A class counts as one character, and takes an instruction for each range.
            assert re2.compile(pattern, options).programsize <= 12 * length + 8, pattern
            compared += 1


@pytest.mark.slow
def test_filters_do_not_keep_their_compiled_patterns_in_memory() -> None:
    compiled = type(re2.compile(""))

    tests = [Patterns().compile(rf"\b{number}\b") for number in range(3 * MAX_CACHED)]

    assert sum(type(each) is compiled for each in gc.get_objects()) <= MAX_CACHED + 128
    assert all(test(str(number)) for number, test in enumerate(tests))
