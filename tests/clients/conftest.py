"""Fixtures of the tests with real clients."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.lock_site import LockSite
from tests.clients.site import Site
from tests.support.figures import Tell


@pytest.fixture
def site(tmp_path: Path, tell: Tell) -> Iterator[Site]:
    """Return a site for this test alone, as each test kills a leader."""
    with Site(tmp_path, tell) as site:
        yield site


@pytest.fixture
def lock_site(tmp_path: Path, tell: Tell) -> Iterator[LockSite]:
    with LockSite(tmp_path, tell) as site:
        yield site
