"""The fast path: frequent requests, answered from bytes without aiohttp."""
