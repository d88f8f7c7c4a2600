"""The fast path: answers frequent requests without aiohttp."""
