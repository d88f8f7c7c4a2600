"""A target of the Makefile that serves a cluster, run as from a terminal."""

import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from bench.launchers.replica import TOP, environment
from bench.launchers.waiting import wait_until

# On a fresh machine the environment is made first.
INSTALLED_AND_READY_S = 300.0
END_S = 30.0


@contextmanager
def making(target: str, *settings: str, folder: Path) -> Iterator[None]:
    """Run ``make target`` until its cluster is ready; in the end, press ctrl-C."""
    make, out = shutil.which("make"), folder / "out"
    assert make is not None
    clean = {k: v for k, v in environment({}).items() if not k.startswith("MAKE")}
    with out.open("wb") as stream:
        process = subprocess.Popen(
            [make, target, *settings],
            cwd=TOP,
            env=clean,
            stdin=subprocess.DEVNULL,
            stdout=stream,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )
    try:
        wait_until(
            lambda: b"ready, " in out.read_bytes() or process.poll() is not None,
            "a ready cluster",
            deadline_s=INSTALLED_AND_READY_S,
        )
        assert process.poll() is None, out.read_text()
        yield
    finally:
        os.killpg(process.pid, signal.SIGINT)  # as a terminal does
        process.wait(END_S)
