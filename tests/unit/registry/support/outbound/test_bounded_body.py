from collections.abc import AsyncIterator, Iterable

from registry.support.outbound.bounded_body import read_bounded


async def arriving(chunks: Iterable[bytes]) -> AsyncIterator[bytes]:
    for chunk in chunks:
        yield chunk


async def test_a_body_may_be_empty_or_as_long_as_the_limit() -> None:
    assert await read_bounded(arriving([]), 4) == b""
    assert await read_bounded(arriving([b"ab", b"cd"]), 4) == b"abcd"


async def test_reading_stops_at_the_first_chunk_beyond_the_limit() -> None:
    chunks = arriving([b"abcd", b"e", b"rest"])

    assert await read_bounded(chunks, 4) is None
    assert [chunk async for chunk in chunks] == [b"rest"]
