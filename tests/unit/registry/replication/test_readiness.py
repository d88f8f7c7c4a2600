"""Readiness by the table I10."""

from dataclasses import replace

import pytest

from bench.fakes.consensus import LEADING
from registry.errors import DiskFailed, NoLeader, NotCaughtUp, RegistryError, Stopping
from registry.ports import ClusterView
from registry.replication.readiness import degraded, unready

STARTING = replace(LEADING, caught_up=False, leader=None, contact_age_s=None)
SILENT = replace(LEADING, contact_age_s=2.0)
LAGGING = replace(LEADING, contact_age_s=0.1, lag_s=20.0, degraded=("lagging",))
STOPPING = replace(LEADING, stopping=True)
DISK_GONE = replace(LEADING, degraded=("disk_failed",))


@pytest.mark.parametrize(
    ("view", "reason", "reason_for_writes"),
    [
        (LEADING, None, None),
        (STARTING, NotCaughtUp, NotCaughtUp),
        (SILENT, None, NoLeader),
        (LAGGING, None, NotCaughtUp),
        (replace(LAGGING, lags_behind_majority=True), NotCaughtUp, NotCaughtUp),
        (STOPPING, Stopping, Stopping),
        (DISK_GONE, DiskFailed, DiskFailed),
    ],
)
def test_readiness_follows_the_table_i10(
    view: ClusterView,
    reason: type[RegistryError] | None,
    reason_for_writes: type[RegistryError] | None,
) -> None:
    for refusal, expected in (
        (unready(view, leader_required=False), reason),
        (unready(view, leader_required=True), reason_for_writes),
    ):
        assert (None if refusal is None else type(refusal)) is expected


def test_a_silent_leader_is_one_of_the_reasons() -> None:
    view = replace(SILENT, degraded=("disk_low",))

    assert degraded(view) == ["disk_low", "leader_silent"]
    assert degraded(STARTING) == []
