"""Comparisons with keys are larger, which bounds their number and their speed."""

from types import SimpleNamespace

import pytest

from registry.routing.canaries.verdicts import comparisons
from registry.selection.results import GROUPS
from registry.state.catalog.commands import (
    NoteVersions,
    ServiceCounts,
    TryCounts,
    VersionCounts,
    VersionTries,
)
from tests.support.stories import Story


class Service(Story):
    def __init__(self, groups):
        super().__init__()
        clock = SimpleNamespace(wall_ms=lambda: self.now_ms, now_s=lambda: 0)
        self.compared = comparisons.Comparisons(self.catalog, clock)
        self._groups = groups

    def calls(self, minutes, errors=0):
        """Each key makes ten calls a minute; ``errors`` of those to v2 fail."""
        counts, tries = [], []
        for version, bad in (("v1", 0), ("v2", errors)):
            total = 10 * GROUPS, bad * GROUPS
            by_key = {group: TryCounts(10, bad) for group in range(self._groups)}
            counts.append(VersionCounts(version, *total))
            tries.append(VersionTries(version, TryCounts(*total), by_key=by_key))
        item = ServiceCounts("web", 60_000, 0, tuple(counts), 0, tuple(tries))
        for _ in range(minutes):
            self.now_ms += 60_000
            noted = NoteVersions(versions=(item,), instances=(), at_ms=self.now_ms)
            self.compared.versions_counted(noted)
        return self.compared


@pytest.mark.parametrize("groups", [0, GROUPS])
def test_only_large_comparisons_start_over_at_the_bound(monkeypatch, groups):
    monkeypatch.setattr(comparisons, "MAX_EXTRA_BYTES", 0)
    calls = Service(groups).calls(9).of("web")["v2"].counts.calls

    assert (calls < 90 * GROUPS) == bool(groups)


@pytest.mark.parametrize("groups", [0, GROUPS])
def test_states_judge_large_comparisons_less_often(monkeypatch, groups):
    monkeypatch.setattr(comparisons, "JUDGED_AFRESH", 1)
    service = Service(groups)
    assert not service.calls(5).worse("web")

    assert bool(service.calls(4, errors=5).worse("web")) != bool(groups)
