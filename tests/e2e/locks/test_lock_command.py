"""`registry lock` against a replica whose locks expire."""

import signal
import sys
from pathlib import Path

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from tests.support.programs import line, program

pytestmark = [pytest.mark.e2e, pytest.mark.realtime, pytest.mark.before_release]

# A grandchild of the supervisor holds a file's lock. That fails if two turns overlap.
TURN = """
import fcntl, os, signal, sys, time
signal.signal(signal.SIGTERM, signal.SIG_IGN)
if not os.fork():
    file = open(sys.argv[1], "w")
    fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    print("fence", os.environ["SERVICE_REGISTRY_LOCK_FENCE"], flush=True)
    time.sleep(float(sys.argv[2]))
"""


async def test_the_command_of_a_stopped_supervisor_ends_in_time(tmp_path: Path) -> None:
    with process_cluster(tmp_path, size=1) as cluster:
        turn = (
            sys.executable, "-m", "registry", "lock", "job", "--ttl", "4",
            "--url", cluster[ALONE].url,
            "--", sys.executable, "-c", TURN, str(tmp_path / "resource"),
        )  # fmt: skip
        async with program(*turn, "900") as first:
            _, fence = (await line(first)).split()
            first.send_signal(signal.SIGSTOP)

            async with program(*turn, "0") as second:
                word, later = (await second.communicate())[0].split()

            assert (word, int(later) > int(fence)) == (b"fence", True)
            first.send_signal(signal.SIGCONT)
            await first.communicate()
            assert first.returncode == 76
