"""Reads another server's response body, without letting it fill our memory."""

from collections.abc import AsyncIterable


async def read_bounded(chunks: AsyncIterable[bytes], max_bytes: int) -> bytes | None:
    """Return the whole body, or None as soon as it exceeds ``max_bytes``."""
    parts, size_bytes = [], 0
    async for chunk in chunks:
        size_bytes += len(chunk)
        if size_bytes > max_bytes:
            return None
        parts.append(chunk)
    return b"".join(parts)
