"""What happens to the disks of replicas."""

import shutil
from pathlib import Path

from bench.launchers.replica import ReplicaProcess


def lose_disk(replica: ReplicaProcess) -> None:
    """Kill a replica, and destroy what it had."""
    replica.kill()
    for file in Path(replica.settings["SERVICE_REGISTRY_DATA_DIR"]).iterdir():
        shutil.rmtree(file) if file.is_dir() else file.unlink()
