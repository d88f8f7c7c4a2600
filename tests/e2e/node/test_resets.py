"""Connections that are reset before a replica reads them.

macOS refuses socket options on such a connection.
"""

import signal
import socket
import struct
from contextlib import suppress
from pathlib import Path

from bench.launchers.cluster import process_cluster
from bench.launchers.http import ask
from bench.launchers.ports import LOOPBACK
from bench.launchers.waiting import wait_until


def listens(port: int) -> bool:
    with suppress(OSError), socket.create_connection((LOOPBACK, port)):
        return True
    return False


def test_early_resets_lose_no_request_and_log_no_error(tmp_path: Path) -> None:
    with process_cluster(tmp_path, start=False) as cluster:
        replica = cluster["a"]
        raft = replica.settings["SERVICE_REGISTRY_PEERS"].split(",")[0]
        ports = [int(address.rpartition(":")[2]) for address in (raft, replica.url)]
        replica.start()
        wait_until(lambda: all(map(listens, ports)), "a replica that listens")

        def has_counted() -> bool:
            return b'route="/cluster"' in ask(replica.url, "/metrics").body

        clients = [socket.create_connection((LOOPBACK, port)) for port in ports]
        assert not has_counted()
        replica.send(signal.SIGSTOP)
        for client in clients:
            with client:
                resets = struct.pack("ii", 1, 0)
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, resets)
                client.sendall(b"GET /cluster HTTP/1.1\r\nHost: localhost\r\n\r\n")
        replica.send(signal.SIGCONT)

        wait_until(has_counted, "the request in the metrics")
        replica.send(signal.SIGTERM)
        assert replica.wait() == 0
    assert '"level":"error"' not in replica.log.read_text()
