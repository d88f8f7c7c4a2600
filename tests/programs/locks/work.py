"""The work under a lock. As a program, ``work NAME RESOURCE`` does it for one turn.

That is the command of `registry lock`, so it needs no library.
"""

import os
import signal
import socket
import sys
import time

STEP_S = 0.02
# The exit code after the last turn.
DONE = 9


class Work:
    """The connection to the resource. It blocks, so no write outlives its turn."""

    def __init__(self, name: str, port: int) -> None:
        self.fence = 0
        self.is_done = False
        self.name, self.port = name, port
        self._socket = socket.create_connection(("127.0.0.1", port))
        self._answers = self._socket.makefile()

    def step(self) -> bool:
        """Read and write once. Return True if the turn goes on."""
        has_more = self.say("read") == "more"
        self.say("write")
        return has_more

    def end(self) -> None:
        self.is_done = self.say("end") == "exit"

    def say(self, verb: str) -> str:
        self._socket.sendall(f"{verb} {self.name} {self.fence}\n".encode())
        return self._answers.readline().strip()


def _one_turn(work: Work) -> int:
    signals: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: signals.append(number))
    work.fence = int(os.environ["SERVICE_REGISTRY_LOCK_FENCE"])
    while not signals and work.step():
        time.sleep(STEP_S)
    work.end()
    if signals:
        work.say("lost")
    return DONE if work.is_done else 0


if __name__ == "__main__":
    sys.exit(_one_turn(Work(sys.argv[1], int(sys.argv[2]))))
