"""Fixtures of the tests with real clients."""

from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest

from tests.clients.site import Site
from tests.support.figures import FIGURE
from tests.support.processes.replica import ReplicaProcess


@pytest.fixture(scope="session", autouse=True)
def _quick_starts() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ReplicaProcess, "is_forked", True)
        yield


@pytest.fixture
def site(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> Iterator[Site]:
    """Return a site for this test alone, as each test kills a leader."""
    with Site(tmp_path, partial(record_property, FIGURE)) as site:
        yield site
