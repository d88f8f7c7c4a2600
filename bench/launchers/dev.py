"""`registry dev` as a process, with real replicas."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.launchers.processes import pids_with
from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until

COMMAND = (sys.executable, "-m", "registry", "dev")


@contextmanager
def dev(base: int, data: Path, *options: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run `registry dev` until it says that it is ready."""
    out = data.with_suffix(".out")
    with out.open("wb") as stream:
        process = subprocess.Popen(
            [*COMMAND, "--base-port", str(base), "--data-dir", str(data), *options],
            cwd=TOP,
            env=environment({}),
            stdin=subprocess.DEVNULL,
            stdout=stream,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        wait_until(
            lambda: b"ready, " in out.read_bytes() or process.poll() is not None,
            "a ready cluster",
        )
        assert process.poll() is None, out.read_text()
        yield process
    finally:
        if process.poll() is None:
            process.kill()
        process.wait(30.0)
        # Its children end by themselves, a little later.
        wait_until(lambda: not family(data), "the children's end")


def family(data: Path) -> list[int]:
    """Return the pids of the replicas whose data lies in the folder."""
    return pids_with("SERVICE_REGISTRY_DATA_DIR", data)
