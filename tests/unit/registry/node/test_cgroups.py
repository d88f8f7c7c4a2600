"""A replica counts only the cores that it may use."""

import os
from pathlib import Path

import pytest

from registry.node.cgroups import CpuQuota, cores, cpu_quotas
from registry.node.throttling import LOOKS, Throttling
from registry.wire.cluster import CpuLimit

QUOTA, PERIOD = "cpu/cpu.cfs_quota_us", "cpu/cpu.cfs_period_us"


@pytest.mark.parametrize(
    ("groups", "files", "expected"),
    [
        ("0::/", {"cpu.max": "150000 100000"}, 1.5),
        ("0::/", {"cpu.max": "900000 100000"}, 4),
        ("0::/a/b", {"a/b/cpu.max": "max 100000", "a/cpu.max": "20000 10000"}, 2),
        ("3:cpuset:/\n2:cpu,cpuacct:/docker/x", {QUOTA: 50000, PERIOD: 100000}, 0.5),
        ("2:cpu:/", {QUOTA: -1, PERIOD: 100000}, 4),
        ("", {}, 4),
    ],
)
def test_the_lowest_of_affinity_and_quotas_counts(
    tmp_path: Path, monkeypatch, groups: str, files: dict, expected: float
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: {0, 2, 4, 6}, raising=False)
    texts = {f"sys/fs/cgroup/{name}": limit for name, limit in files.items()}
    for name, text in (texts | {"proc/self/cgroup": groups}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")

    assert cores(tmp_path) == expected


def test_a_quota_tells_how_long_it_has_throttled(tmp_path):
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text("0::/\n")
    (group := tmp_path / "sys/fs/cgroup").mkdir(parents=True)
    (group / "cpu.max").write_text("50000 100000\n")
    (group / "cpu.stat").write_text("nr_periods 90\nnr_throttled 30\n")

    assert cpu_quotas(tmp_path) == [CpuQuota(0.5, 3.0)]


def test_only_recent_throttling_counts():
    quotas = [CpuQuota(0.5, 0.0)]
    throttling = Throttling(lambda: quotas)
    throttling.look(0)
    quotas[0] = CpuQuota(0.5, 0.8)
    throttling.look(1)
    assert throttling.latest == CpuLimit(0.5, 0.8)
    for now_s in range(2, LOOKS + 2):
        throttling.look(now_s)
    assert throttling.latest == CpuLimit(0.5, 0.0)
    quotas.clear()
    throttling.look(99)
    assert throttling.latest is None
