"""Changes of good samples: most of what breaks parsers is nearly right. Pure."""

from collections.abc import Callable, Sequence
from random import Random

MAX_CHANGES = 6
MAX_REPEATED = 2_000
# What parsers have stumbled over before.
AWKWARD = (
    b"\x00",
    b"\xff",
    b"\xff\xff\xff\xff",
    b"\x7f\xff\xff\xff\xff\xff\xff\xff",
    b"\r\n",
    b"\r\n\r\n",
    b'"',
    b"\\",
    b"\\ud800",
    b"{",
    b"[",
    b"-0.0",
    b"1e999",
    b"18446744073709551616",
    b"null",
    b"%00",
    b"../",
    b"\xed\xa0\x80",
    b"\xe2\x80\xae",
)

Change = Callable[[Random, bytes, Sequence[bytes]], bytes]


def mutated(random: Random, samples: Sequence[bytes]) -> bytes:
    """Return one of the samples after some changes."""
    data = random.choice(samples)
    for _ in range(random.randint(1, MAX_CHANGES)):
        data = random.choice(CHANGES)(random, data, samples)
    return data


def _span(random: Random, data: bytes) -> tuple[int, int]:
    """Return where a part begins and ends; short ones are likelier."""
    start = random.randint(0, len(data))
    return start, min(len(data), start + int(random.paretovariate(0.7)))


def _flip(random: Random, data: bytes, _: Sequence[bytes]) -> bytes:
    if not data:
        return data
    changed = bytearray(data)
    changed[random.randrange(len(data))] ^= 1 << random.randrange(8)
    return bytes(changed)


def _cut(random: Random, data: bytes, _: Sequence[bytes]) -> bytes:
    start, end = _span(random, data)
    return data[:start] + data[end:]


def _end(random: Random, data: bytes, _: Sequence[bytes]) -> bytes:
    return data[: random.randint(0, len(data))]


def _repeat(random: Random, data: bytes, _: Sequence[bytes]) -> bytes:
    start, end = _span(random, data)
    times = min(int(random.paretovariate(0.5)), MAX_REPEATED // (end - start + 1))
    return data[:end] + data[start:end] * times + data[end:]


def _insert(random: Random, data: bytes, _: Sequence[bytes]) -> bytes:
    start, end = _span(random, data)
    kept = random.choice((start, end))
    return data[:start] + random.choice(AWKWARD) + data[kept:]


def _splice(random: Random, data: bytes, samples: Sequence[bytes]) -> bytes:
    other = random.choice(samples)
    return data[: _span(random, data)[0]] + other[_span(random, other)[0] :]


CHANGES: tuple[Change, ...] = (_flip, _cut, _end, _repeat, _insert, _splice)
