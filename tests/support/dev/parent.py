"""`registry dev` over fake replicas, as a process of its own that tests can kill.

Usage: ``python -m tests.support.dev.parent BASE_PORT DATA_DIR``.
"""

import signal
import sys
from pathlib import Path

from registry.commands.get_started.dev.cluster import (
    NODE_IDS,
    DevCluster,
    DevDirectory,
    plan,
)
from registry.commands.get_started.dev.command import run

FAKE_REPLICA = (sys.executable, "-m", "tests.support.dev.replica")

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.default_int_handler)
    directory = DevDirectory(Path(sys.argv[2]), NODE_IDS)
    directory.open(fresh=False)
    members = plan(int(sys.argv[1]))
    sys.exit(run(DevCluster(members, directory, command=FAKE_REPLICA), directory))
