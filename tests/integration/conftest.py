"""Fixtures of all integration tests."""

from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from registry.http.connections.open_files import raise_limit


@pytest.fixture(scope="session", autouse=True)
def _enough_open_files() -> None:
    """Raise the limit as a replica does. The 256 of macOS allow only 64 clients."""
    raise_limit()


@pytest.fixture
def socket_path() -> Iterator[Path]:
    """Return a path for a Unix socket. On macOS, one in ``tmp_path`` is too long."""
    with TemporaryDirectory() as folder:
        yield Path(folder, "admin.sock")
