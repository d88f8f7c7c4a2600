"""An open loop for low rates, with requests at random times.

Even distances could keep missing a server's periodic work. And `select` sleeps to the
microsecond, so this loop neither spins on a core nor adds a millisecond to a latency.
"""

import select
import socket
import time
from collections import deque
from collections.abc import Iterator, Sequence
from random import Random

from bench.load.sockets import ANSWER_S, RequestFailed, connected, receive

CONNECTIONS = 64


def latencies_s(
    url: str, lanes: Sequence[tuple[Iterator[bytes], float]], seconds: float
) -> list[list[float]]:
    """Send each lane's requests at its rate; return its latencies, from when due.

    Raises RequestFailed.
    """
    random, clock = Random(), time.perf_counter
    planned = deque(
        sorted(
            (random.uniform(0.0, seconds), lane, next(requests))
            for lane, (requests, rate_per_s) in enumerate(lanes)
            for _ in range(round(rate_per_s * seconds))
        )
    )
    took_s: list[list[float]] = [[] for _ in lanes]
    waiting: dict[socket.socket, tuple[float, int]] = {}
    with connected([url], CONNECTIONS) as sockets:
        free, began_s = deque(sockets), clock()
        while planned or waiting:
            can_send = planned and free
            left_s = began_s + planned[0][0] - clock() if can_send else ANSWER_S
            ready = select.select(list(waiting), [], [], max(0.0, left_s))[0]
            if not (ready or can_send):
                raise RequestFailed("left requests unanswered")
            for sock in ready:
                receive(sock)
                due_s, lane = waiting.pop(sock)
                took_s[lane].append(clock() - began_s - due_s)
                free.append(sock)
            while planned and free and began_s + planned[0][0] <= clock():
                due_s, lane, request = planned.popleft()
                sock = free.popleft()
                sock.sendall(request)
                waiting[sock] = due_s, lane
    return took_s
