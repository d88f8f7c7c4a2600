"""The process that forks the shop's programs. The module ``processes`` controls it.

The launcher imports the libraries once, so the programs start quickly and share most of
their memory. It has no thread and no event loop, which makes a fork safe.

Each line of stdin is an ``Order``, which says which programs to start or stop. The
launcher replies with a line on stdout. When stdin ends, it kills the programs. If the
launcher itself is killed, the programs see the end of a pipe, and exit.
"""

import asyncio
import gc
import logging
import mmap
import os
import signal
import sys
import traceback
from functools import partial
from typing import NoReturn

import msgspec

from registry.commands.get_started.dev.demo import layout, programs
from registry.commands.get_started.dev.demo.processes import Order, Running
from registry.commands.operate.serve import watch_parent
from registry.commands.root import root
from registry.support.outbound import client_tls

_STDIN, _STDOUT, _STDERR = range(3)
_COUNTER_BYTES = 8


class Launcher:
    def __init__(self) -> None:
        self._pids: dict[str, int] = {}
        self._watched, self._lifeline = os.pipe()
        # The customers' failed and successful requests, in memory that forks share.
        self._counts = memoryview(mmap.mmap(-1, 2 * _COUNTER_BYTES)).cast("Q")
        self._hangs = mmap.mmap(-1, 1)

    def execute(self, order: Order) -> Running:
        """Start, stop and kill programs as ``order`` says.

        A signal to a pid in ``_pids`` cannot hit an unrelated process. Even if our
        child has exited, the system does not reuse its pid until we call ``waitpid``.
        """
        self._hangs[0] = order.hangs
        for name in order.stop:
            if name in self._pids:
                os.kill(self._pids[name], signal.SIGTERM)
        self.kill(*order.kill)
        for name, pid in list(self._pids.items()):
            if os.waitpid(pid, os.WNOHANG)[0]:
                del self._pids[name]
        for program in order.start:
            if program.name not in self._pids:
                self._pids[program.name] = os.fork() or self._run_in_fork(program)
        return Running(self._pids, self._counts[True], self._counts[False])

    def kill(self, *names: str) -> None:
        pids = [self._pids.pop(name) for name in names if name in self._pids]
        for pid in pids:
            os.kill(pid, signal.SIGKILL)
        for pid in pids:
            os.waitpid(pid, 0)

    def kill_all(self) -> None:
        self.kill(*self._pids)

    def _run_in_fork(self, program: layout.Program) -> NoReturn:
        try:
            os.close(self._lifeline)
            os.dup2(os.open(os.devnull, os.O_RDONLY), _STDIN)
            os.dup2(_STDERR, _STDOUT)
            watch_parent(self._watched, partial(os._exit, 1))
            logging.basicConfig(format=f"%(asctime)s {program.name}: %(message)s")
            self._run(program)
        except Exception:
            traceback.print_exc()
        finally:
            os._exit(0)  # A fork must never return into the launcher's loop.

    def _run(self, program: layout.Program) -> None:
        if isinstance(program, layout.DemoInstance):
            asyncio.run(programs.serve(program, lambda: bool(self._hangs[0])))
        elif isinstance(program, layout.Customers):
            asyncio.run(programs.shop(self._count))
        else:
            with open(program.output, "wb") as output:
                os.dup2(output.fileno(), _STDOUT)
                os.dup2(output.fileno(), _STDERR)
            root(program.arguments, prog_name="registry")

    def _count(self, has_succeeded: bool) -> None:
        self._counts[has_succeeded] += 1


def main() -> None:
    launcher = Launcher()
    client_tls.system_https()  # Load the CA certificates once, instead of in each fork.
    # Without this, garbage collection in each fork would copy the shared memory pages.
    gc.freeze()
    try:
        for line in sys.stdin.buffer:
            running = launcher.execute(msgspec.json.decode(line, type=Order))
            os.write(_STDOUT, msgspec.json.encode(running) + b"\n")
    finally:
        launcher.kill_all()


if __name__ == "__main__":
    main()
