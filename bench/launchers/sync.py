"""`registry sync` as a process."""

import subprocess
import sys
from contextlib import contextmanager

import orjson

from bench.launchers.replica import END_S, TOP, environment
from bench.launchers.waiting import wait_until

WRITES = "This process writes the copies"
STANDS_BY = "This process stands by"


class SyncProcess:
    """Can be started, stopped or killed, and started again with an empty log."""

    def __init__(self, arguments, log, settings=None):
        self.arguments = [str(one) for one in arguments]
        self.log = log
        self.settings = settings or {}
        self.process = None

    def start(self):
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "registry", "sync", *self.arguments],
                cwd=TOP,
                env=environment(self.settings),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
            )

    def stop(self):
        self.process.terminate()
        return self.process.wait(END_S)

    def kill(self):
        self.process.kill()
        self.process.wait(END_S)

    def lines(self, message):
        """Return the lines of its log that have this message."""
        whole = self.log.read_bytes().split(b"\n")[:-1]
        parsed = [orjson.loads(line) for line in whole if line.startswith(b"{")]
        return [line for line in parsed if line.get("message") == message]

    def wait_for_log(self, text, deadline_s=END_S):
        def is_there():
            has_ended = self.process.poll() is not None
            found = text in self.log.read_text()
            assert found or not has_ended, self.log.read_text()
            return found

        wait_until(is_there, f"the sync logs {text!r}", deadline_s=deadline_s)


@contextmanager
def sync_process(*arguments, log, settings=None):
    """Run ``registry sync ARGUMENTS``; ``settings`` are environment variables."""
    sync = SyncProcess(arguments, log, settings)
    sync.start()
    try:
        yield sync
    finally:
        sync.kill()
