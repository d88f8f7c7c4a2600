"""Fixtures of the tests with real clients."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.clients.lock_site import LockSite
from tests.clients.site import Site
from tests.clients.sso_site import SsoSite, sso_site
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


@pytest.fixture(scope="module")
def _shared_sso(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SsoSite]:
    with sso_site(tmp_path_factory.mktemp("sso")) as site:
        yield site


@pytest.fixture
def sso(_shared_sso: SsoSite, tmp_path: Path, monkeypatch) -> SsoSite:
    """Return the module's site as it began, for a person without a saved login."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    _shared_sso.set()
    _shared_sso.ask("/hosts/10.0.0.1/undrain", "POST")
    return _shared_sso
