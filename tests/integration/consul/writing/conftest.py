"""Fixtures of the tests of Consul's writes."""

import pytest

from tests.integration.consul.writing.machines import Consul


@pytest.fixture(params=[False, True], ids=["before the finalize", "finalized"])
def both_schemas(
    request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Run a test with the schema of version 0.2.0, and with the next one."""
    monkeypatch.setattr(Consul, "is_finalized", request.param)
