"""The limits of keys follow the memory that a replica may use."""

from pathlib import Path

import pytest

from cluster.config import Limits
from registry.node.memory import (
    log_limits,
    memory_limit_bytes,
    planned_bytes,
    room_for_keys_pct,
)
from registry.state.keys.limits import MIB


def write_groups(root: Path, groups: str, files: dict) -> None:
    texts = {f"sys/fs/cgroup/{name}": limit for name, limit in files.items()}
    for name, text in (texts | {"proc/self/cgroup": groups}).items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(f"{text}\n")


@pytest.mark.parametrize(
    ("groups", "files"),
    [
        ("0::/", {"memory.max": 512 * MIB}),
        ("0::/a/b", {"a/b/memory.max": "max", "a/memory.max": 512 * MIB}),
        ("4:memory:/docker/x\n1:cpu:/", {"memory/memory.limit_in_bytes": 512 * MIB}),
        (
            "4:memory:/ecs/task/x",
            {
                "memory/memory.limit_in_bytes": 2**63 - 4096,
                "memory/memory.stat": f"rss 5\nhierarchical_memory_limit {512 * MIB}",
            },
        ),
    ],
    ids=["a pod", "a unit in a slice", "a container under cgroup v1", "a task on ECS"],
)
def test_the_lowest_limit_counts(tmp_path: Path, groups: str, files: dict) -> None:
    write_groups(tmp_path, groups, files)

    assert memory_limit_bytes(root=tmp_path) == 512 * MIB
    assert memory_limit_bytes(600, tmp_path) == 512 * MIB
    assert memory_limit_bytes(400, tmp_path) == 400 * MIB


def test_memory_high_lowers_only_the_plan(tmp_path: Path) -> None:
    files = {"a/b/memory.high": "max", "a/memory.high": 300 * MIB}
    write_groups(tmp_path, "0::/a/b", files)

    assert memory_limit_bytes(400, tmp_path) == 400 * MIB
    assert planned_bytes(400 * MIB, tmp_path) == 300 * MIB
    assert planned_bytes(200 * MIB, tmp_path) == 200 * MIB


def test_without_control_groups_the_machine_is_the_limit(tmp_path: Path) -> None:
    assert memory_limit_bytes(root=tmp_path) > 512 * MIB


def test_the_room_grows_with_the_memory() -> None:
    rooms = [room_for_keys_pct(mib * MIB) for mib in (128, 512, 1024, 2304, 65_536)]

    assert rooms == [1, 12, 37, 100, 100]


def test_the_log_in_memory_grows_with_the_memory() -> None:
    tiny, usual, large = (log_limits(mib * MIB) for mib in (64, 512, 65_536))

    assert tiny.snapshot_log_max_bytes == tiny.snapshot_log_min_bytes
    assert usual.snapshot_log_max_bytes + usual.catch_up_max_bytes == 80 * MIB
    assert large == Limits()
