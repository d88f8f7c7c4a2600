"""TCP keepalive, which ends a connection to a host that has died."""

import socket
from contextlib import suppress

# A client closes an event stream once the replica's host has been silent for this long.
# Keepalive probes begin after half of this time.
STREAM_DEAD_S = 10


def keep_alive(own: socket.socket, dead_after_s: int) -> None:
    """Enable keepalive: probe after half of ``dead_after_s``, then every second."""
    half = dead_after_s // 2
    # macOS has TCP_KEEPALIVE in place of TCP_KEEPIDLE.
    options = {"KEEPIDLE": half, "KEEPALIVE": half, "KEEPINTVL": 1, "KEEPCNT": half}
    # A system may lack an option, and the connection may have ended already.
    for name, value in options.items():
        with suppress(AttributeError, OSError, ValueError):
            own.setsockopt(socket.IPPROTO_TCP, getattr(socket, f"TCP_{name}"), value)
    with suppress(AttributeError, OSError, ValueError):
        own.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
