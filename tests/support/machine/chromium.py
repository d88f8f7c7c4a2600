"""One Chromium for all tests of a module."""

from collections.abc import Iterator

import pytest

from bench.launchers.browser import chromium


@pytest.fixture(scope="module", autouse=True)
def shared_chromium() -> Iterator[None]:
    """Import this into a test module, or its conftest.py, to use `browsing` there."""
    with chromium():
        yield
