"""Cached answers to reads are never older than the state of the replica."""

import sys
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from registry.http.fast.cache_period import CHECK_EVERY_S, CachePeriods
from registry.model import ServiceId
from registry.protocols.native.fast.reads import (
    MAX_BYTES,
    TARGETS_PER_SERVICE,
    FastReads,
)
from registry.protocols.native.messages.service_lists import PIECE, Body, ServiceBodies
from registry.services.discovery import EVERY, HEALTHY, InstanceFilter
from tests.support.api.surface import context_of
from tests.support.api.use_cases import UseCases

TARGET = b"/services/web"


class Reader:
    """Cached reads over real use cases; time passes between two requests."""

    def __init__(self, max_bytes: int = MAX_BYTES) -> None:
        self.cases = UseCases()
        api = SimpleNamespace(
            bodies=ServiceBodies(context_of(self.cases)),
            service_headers=lambda wanted, index: {
                "X-Registry-Index": str(index),
                "ETag": f'W/"{index}"',
            },
        )
        periods = CachePeriods(self.cases.discovery, self.cases.clock)
        with patch("registry.protocols.native.fast.reads.MAX_BYTES", max_bytes):
            self.reads = FastReads(context_of(self.cases), api, periods)
        self.now_s = 0.0

    def ask(self, target: bytes = TARGET, condition: bytes | None = None) -> bytes:
        """Return the answer; empty if the ordinary handler must answer."""
        self.now_s += CHECK_EVERY_S
        return self.reads.answer(target, condition, self.now_s) or b""


async def _reader(instances: int = 1) -> Reader:
    reader = Reader()
    for port in range(1, instances + 1):
        await reader.cases.register(port=port)
    reader.reads.learn(TARGET, "web", HEALTHY)
    return reader


async def test_an_unknown_target_is_left_to_the_ordinary_handler() -> None:
    reader = await _reader()

    assert reader.ask(b"/services/web?status=all") == b""
    assert reader.ask().startswith(b"HTTP/1.1 200 OK\r\n")


async def test_one_of_many_answers_at_once_is_timed() -> None:
    reader = await _reader()
    for _ in range(3):
        reader.ask()
        for _ in range(9):
            assert reader.reads.answer(TARGET, None, reader.now_s)

    assert reader.reads.latencies.buckets()[-1] == ("+Inf", 3)
    assert reader.reads.listed == 30


async def test_a_change_is_in_the_next_answer() -> None:
    reader = await _reader()
    assert b'"port":2,' not in reader.ask()
    await reader.cases.register(port=2)

    assert b'"port":2,' in reader.ask()
    assert b"X-Registry-Index: 2\r\n" in reader.ask()


async def test_a_renewal_shows_within_a_second() -> None:
    reader = await _reader()
    before = reader.ask()
    reader.cases.fake_clock.advance(1.0)
    await reader.cases.registrar.heartbeat(
        _only_id(reader), deadline_s=reader.cases.now_s
    )

    assert reader.ask() != before


async def test_no_cached_answer_before_the_replica_has_caught_up() -> None:
    reader = await _reader()
    reader.cases.consensus.not_caught_up()

    assert reader.ask() == b""


async def test_no_cached_answer_while_the_leader_is_silent() -> None:
    reader = await _reader()
    assert reader.ask()
    reader.cases.consensus.silent_leader(5.0)

    assert reader.ask() == b""


async def test_an_equal_etag_gets_no_body() -> None:
    reader = await _reader()

    assert reader.ask(condition=b'W/"1"').startswith(b"HTTP/1.1 304 Not Modified\r\n")
    assert reader.ask(condition=b'W/"1"').endswith(b"\r\n\r\n")
    assert b"Content-" not in reader.ask(condition=b"*")
    assert reader.ask(condition=b'"2"').startswith(b"HTTP/1.1 200 OK\r\n")
    assert (reader.reads.listed, reader.reads.unchanged) == (1, 3)


async def test_a_service_that_has_gone_is_forgotten() -> None:
    reader = await _reader()
    await reader.cases.registrar.deregister(
        _only_id(reader), deadline_s=reader.cases.now_s
    )

    assert reader.ask() == b""
    assert reader.reads._entries.size == 0


def _only_id(reader: Reader) -> ServiceId:
    (key,) = reader.cases.machine.catalog.keys()
    instance = reader.cases.machine.catalog.shown(key)
    assert instance is not None
    return instance.registration.service_id


async def test_a_large_service_is_left_to_the_ordinary_handler() -> None:
    assert (await _reader(PIECE + 1)).ask() == b""
    assert (await _reader(PIECE)).ask() != b""


async def test_filtered_reads_are_cached() -> None:
    reader = await _reader()
    target = TARGET + b"?tag=x"
    reader.reads.learn(target, "web", InstanceFilter(tags=("x",)))

    assert reader.ask(target).endswith(b'"instances":[]}')


async def test_each_service_keeps_its_newest_targets() -> None:
    reader = await _reader()
    for number in range(TARGETS_PER_SERVICE):
        reader.reads.learn(b"%s?tag=%d" % (TARGET, number), "web", EVERY)

    assert reader.ask() == b""
    assert reader.ask(TARGET + b"?tag=0")
    assert len(reader.reads._entries) == TARGETS_PER_SERVICE


async def test_targets_of_unknown_services_are_not_learned() -> None:
    reader = Reader()
    reader.reads.learn(TARGET, "web", HEALTHY)

    assert reader.reads._entries.size == 0


@pytest.mark.parametrize("max_bytes", [0, 2_500, 4_000])
async def test_the_cache_is_bounded(max_bytes: int) -> None:
    reader = Reader(max_bytes=max_bytes)
    for number in range(5):
        await reader.cases.register(f"web-{number}")
        target = b"/services/web-%d" % number
        reader.reads.learn(target, f"web-{number}", HEALTHY)
        reader.ask(target)

    assert reader.reads._entries.size <= max_bytes
    assert set(reader.reads._by_name) == {
        c.name for c in reader.reads._entries.values()
    }


async def test_the_filters_of_targets_count_as_memory() -> None:
    reader = Reader(max_bytes=400_000)
    await reader.cases.register()
    for number in range(TARGETS_PER_SERVICE):
        tags = tuple(f"{number:x}{tag:03x}" for tag in range(900))
        target = TARGET + b"?" + "&".join(f"tag={tag}" for tag in tags).encode()
        reader.reads.learn(target, "web", InstanceFilter(tags=tags))
        assert reader.ask(target)

    kept = [
        tag for entry in reader.reads._entries.values() for tag in entry.wanted.tags
    ]
    assert 0 < sum(map(sys.getsizeof, kept)) <= 400_000


class _Broken(ServiceBodies):
    """Has a defect."""

    def at_once(self, name: str, wanted: InstanceFilter) -> Body | None:
        raise ZeroDivisionError


async def test_after_a_defect_the_ordinary_handler_answers() -> None:
    cases = UseCases()
    await cases.register()
    bodies = _Broken(context_of(cases))
    api = SimpleNamespace(bodies=bodies, service_headers=lambda wanted, index: {})
    reads = FastReads(
        context_of(cases), api, CachePeriods(cases.discovery, cases.clock)
    )
    reads.learn(TARGET, "web", HEALTHY)

    assert reads.answer(TARGET, None, CHECK_EVERY_S) is None
    assert reads.knows(TARGET)
