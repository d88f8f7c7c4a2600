"""Fixtures of the tests of Consul's writes."""

import pytest

from tests.integration.registry.protocols.consul.writing.machines import Consul


@pytest.fixture(params=[False, True], ids=["before the finalize", "finalized"])
def both_schemas(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Run a test with the last schema without separate instances, and with today's."""
    monkeypatch.setattr(Consul, "is_finalized", request.param)
