"""Cached answers to plain picks: one for each instance, in turn."""

from collections.abc import Sequence
from dataclasses import dataclass
from types import SimpleNamespace
from unittest.mock import patch

from registry.http.fast.cache_period import CHECK_EVERY_S, CachePeriods
from registry.model import Instance
from registry.protocols.native.fast.picks import MAX_TARGETS, FastPicks
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases

TARGET = b"/route/web"


@dataclass(frozen=True, slots=True)
class Pool:
    """All healthy instances of a service."""

    index: int
    instances: Sequence[Instance]


class Picker:
    """Cached picks over real use cases; time passes between two requests."""

    def __init__(self, max_bytes: int = 1_000_000) -> None:
        self.cases = UseCases()
        self.is_plain = True
        self.rendered = 0
        context = context_of(self.cases, picker=SimpleNamespace(plain=self._pool))
        api = SimpleNamespace(
            plain_body=self._body,
            headers=lambda index: {"X-Registry-Index": str(index)},
        )
        periods = CachePeriods(self.cases.discovery, self.cases.clock)
        with patch("registry.protocols.native.fast.picks.MAX_BYTES", max_bytes):
            self.picks = FastPicks(context, api, periods)
        self.now_s = 0.0

    def _pool(self, name: str) -> Pool | None:
        view = self.cases.machine.catalog.service(name)
        if view is None or not self.is_plain:
            return None
        return Pool(view.index, view.instances)

    def _body(self, name: str, index: int, instance: Instance) -> bytes:
        self.rendered += 1
        return b'{"port":%d}' % instance.registration.port

    def ask(self, target: bytes = TARGET) -> bytes:
        """Return the answer; empty if the ordinary handler must pick."""
        self.now_s += CHECK_EVERY_S
        return self.picks.answer(target, None, self.now_s) or b""

    def ports(self, count: int) -> list[int]:
        """Return the ports of picks in a row."""
        return [int(self.ask().partition(b'{"port":')[2][:-1]) for _ in range(count)]


async def _picker(instances: int = 3, max_bytes: int = 1_000_000) -> Picker:
    picker = Picker(max_bytes)
    for port in range(1, instances + 1):
        await picker.cases.register(port=port)
    picker.picks.learn(TARGET, "web")
    return picker


async def test_each_instance_is_picked_in_turn() -> None:
    picker = await _picker()

    first, *others = picker.ports(7)
    assert others == [(first + n) % 3 + 1 for n in range(6)]
    assert picker.rendered == 3
    assert picker.picks.take_counts() == [("web", 7)]
    assert picker.picks.take_counts() == []


async def test_an_answer_has_the_headers_of_an_ordinary_one() -> None:
    picker = await _picker(1)

    answer = picker.ask()
    assert answer.startswith(b"HTTP/1.1 200 OK\r\n")
    assert b"X-Registry-Index: 1\r\n" in answer
    assert b"Content-Length: 10\r\n" in answer
    assert answer.endswith(b'\r\n\r\n{"port":1}')


async def test_a_new_instance_is_picked_at_once() -> None:
    picker = await _picker(2)
    picker.ports(2)
    await picker.cases.register(port=3)

    assert sorted(picker.ports(3)) == [1, 2, 3]


async def test_bodies_are_rendered_once_and_dated_each_second() -> None:
    picker = await _picker(1)
    picker.ask()
    picker.cases.fake_clock.advance(1.5)

    assert picker.ask().endswith(b'{"port":1}')
    assert picker.rendered == 1


async def test_picks_that_are_no_longer_plain_are_left_to_the_ordinary_handler() -> (
    None
):
    picker = await _picker()
    picker.ask()
    picker.is_plain = False
    picker.cases.fake_clock.advance(1.5)

    assert picker.ask() == b""
    assert not picker.picks.knows(TARGET)
    assert picker.picks.take_counts() == [("web", 1)]


async def test_no_cached_pick_before_the_replica_has_caught_up() -> None:
    picker = await _picker()
    picker.cases.consensus.not_caught_up()

    assert picker.ask() == b""
    assert picker.picks.knows(TARGET)


async def test_an_unknown_target_is_left_to_the_ordinary_handler() -> None:
    picker = await _picker()

    assert picker.ask(b"/route/web?lease=1") == b""


async def test_the_cache_is_bounded() -> None:
    picker = await _picker(3, max_bytes=200)
    picker.ports(3)
    picker.picks.learn(TARGET + b"?a", "web")
    picker.ask(TARGET + b"?a")

    assert not picker.picks.knows(TARGET)
    assert picker.ask(TARGET + b"?a")


async def test_long_targets_count_as_memory() -> None:
    picker = await _picker(1, max_bytes=100_000)
    for number in range(1, 21):
        target = TARGET + b"?" + b"&" * (8_000 - number)
        picker.picks.learn(target, "web")
        assert picker.ask(target)

    assert 0 < sum(map(len, picker.picks._entries.unused())) <= 100_000


async def test_the_number_of_targets_is_bounded() -> None:
    picker = await _picker(1)
    for number in range(MAX_TARGETS):
        picker.picks.learn(b"/route/web?n=%d" % number, "web")

    assert not picker.picks.knows(TARGET)
