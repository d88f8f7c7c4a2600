"""The system's resolver, with names that get no answer."""

import socket
import threading
from contextlib import contextmanager

from bench.launchers.waiting import MAX_WAIT_S


class Names:
    """The system's resolver: ``a.localhost`` has an address, other names hang."""

    def __init__(self):
        self.address = None
        self.asked = []
        self.released = threading.Event()
        self._resolve = socket.getaddrinfo

    def getaddrinfo(self, host, *others, **options):
        if not host.endswith(".localhost"):
            return self._resolve(host, *others, **options)
        self.asked.append(host)
        if host != "a.localhost":
            self.released.wait(MAX_WAIT_S)
        elif self.address is not None:
            return self._resolve(self.address, *others, **options)
        raise socket.gaierror(socket.EAI_NONAME, "unknown")


@contextmanager
def system_names(monkeypatch):
    """Replace the system's resolver. Lookups that hang end with the block."""
    names = Names()
    monkeypatch.setattr(socket, "getaddrinfo", names.getaddrinfo)
    try:
        yield names
    finally:
        names.released.set()
