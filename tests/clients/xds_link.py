"""A slow link between a client and a replica, which a test can interrupt."""

import select
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import LOOK_EVERY_S

# Several calls fit into this time, so they notice responses in a wrong order.
LATENCY_S = 0.01


class Link:
    """Carries one connection at a time."""

    def __init__(self, replica: tuple[str, int]) -> None:
        self._replica = replica
        self._server = socket.create_server((LOOPBACK, 0))
        self.port: int = self._server.getsockname()[1]
        self._is_up, self._is_closed = True, False
        self._in_use = threading.Lock()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def close(self) -> None:
        self._is_up, self._is_closed = False, True
        self._thread.join()
        self._server.close()

    @contextmanager
    def interrupted(self, then: tuple[str, int] | None = None) -> Iterator[None]:
        """End the connection. The next one waits for the end of the block.

        It goes to the replica ``then``, if there is one.
        """
        self._is_up = False
        with self._in_use:
            self._is_up, self._replica = True, then or self._replica
            yield

    def _run(self) -> None:
        while not self._is_closed:
            if select.select([self._server], [], [], LOOK_EVERY_S)[0]:
                with self._in_use, suppress(ConnectionError):
                    self._carry()

    def _carry(self) -> None:
        with (
            self._server.accept()[0] as near,
            socket.create_connection(self._replica) as far,
        ):
            for end in (near, far):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while self._is_up:
                for end in select.select([near, far], [], [], LOOK_EVERY_S)[0]:
                    if not (data := end.recv(1024**2)):
                        return
                    time.sleep(LATENCY_S)
                    (far if end is near else near).sendall(data)
