"""A closed loop of DNS questions over UDP, from this process."""

import socket
import struct
import time
from collections.abc import Iterator

from bench.launchers.ports import LOOPBACK

# After so long without an answer, all questions under way count as lost.
LOST_S = 1
_RCODE_AND_COUNT = struct.Struct("!3xB2xH")


def ask(
    port: int,
    questions: Iterator[bytes],
    *,
    expected: tuple[int, int],
    at_once: int,
    seconds: float,
) -> tuple[int, int]:
    """Return how many answers had the expected rcode and count, and how many not."""
    right = wrong = 0
    with socket.socket(type=socket.SOCK_DGRAM) as sock:
        # Unlike ``settimeout``, it costs no system call for each packet.
        timeout = struct.pack("ll", LOST_S, 0)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, timeout)
        sock.connect((LOOPBACK, port))
        until_s = time.perf_counter() + seconds
        under_way = 0
        while (is_asking := time.perf_counter() < until_s) or under_way > 0:
            while is_asking and under_way < at_once:
                sock.send(next(questions))
                under_way += 1
            try:
                flags, count = _RCODE_AND_COUNT.unpack_from(sock.recv(8_192))
            except BlockingIOError:
                wrong, under_way = wrong + under_way, 0
                continue
            under_way -= 1
            if (flags & 0xF, count) == expected:
                right += 1
            else:
                wrong += 1
    return right, wrong
