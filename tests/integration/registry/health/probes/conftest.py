import pytest

from registry.health.probes import trials


@pytest.fixture(autouse=True)
def _patient_trials(monkeypatch):
    """A busy machine must not decide which connections are kept."""
    monkeypatch.setattr(trials, "TRIAL_S", 60.0)
