"""What a discovery read costs beside a SAP HANA that accepts and says nothing."""

import socket
import time
from collections.abc import Callable
from pathlib import Path
from statistics import median, quantiles
from urllib.parse import urlsplit

import pytest

from bench.launchers.cluster import ALONE, process_cluster
from bench.launchers.http import ask
from bench.launchers.replica import ReplicaProcess
from bench.load.meter import cpu_s

pytestmark = [pytest.mark.e2e, pytest.mark.soak]

ROUNDS = 31
READS = 5_000
# So that there is something to ship.
WRITE_EACH = 1_000
REQUEST = b"GET /services/web HTTP/1.1\r\nHost: registry\r\n\r\n"


def read_round(replica: ReplicaProcess, name: str) -> tuple[float, float]:
    """Read over one connection; return CPU seconds of a read, and the p99."""
    parts = urlsplit(replica.url)
    took_s = []
    before_s = cpu_s([replica.pid])
    with socket.create_connection((parts.hostname or "", parts.port or 0)) as wire:
        for number in range(READS):
            began_s = time.perf_counter()
            wire.sendall(REQUEST)
            assert wire.recv(65_536).startswith(b"HTTP/1.1 200")
            took_s.append(time.perf_counter() - began_s)
            if number % WRITE_EACH == 0:
                body = {"name": name, "host": f"h{number}", "port": 1}
                ask(replica.url, "/register", method="POST", body=body)
    used_s = cpu_s([replica.pid]) - before_s
    return used_s / READS, quantiles(took_s, n=100)[98]


@pytest.mark.realtime
def test_hanging_hana_does_not_slow_reads(
    tmp_path: Path, tell: Callable[[str], None]
) -> None:
    with socket.create_server(("127.0.0.1", 0), backlog=100) as silent:
        address = f"http://127.0.0.1:{silent.getsockname()[1]}/odata/v4/logs/LogEvents"
        hana = {
            "HANA_ODATA_URL": address,
            "HANA_USERNAME": "u",
            "HANA_PASSWORD": "p",
        }
        folders = tmp_path / "plain", tmp_path / "hanging"
        for folder in folders:
            folder.mkdir()
        with (
            process_cluster(folders[0], size=1) as plain,
            process_cluster(folders[1], size=1, settings=lambda _: hana) as hanging,
        ):
            ratios = []
            for number in range(ROUNDS + 1):
                base = read_round(plain[ALONE], f"other{number}")
                beside = read_round(hanging[ALONE], f"other{number}")
                ratios.append((beside[0] / base[0], beside[1] / base[1]))
    cpu, p99 = (median(column) for column in zip(*ratios[1:], strict=True))
    tell(f"beside a hanging HANA: CPU of a read x {cpu:.2f}, p99 x {p99:.2f}")

    assert cpu <= 1.10
    assert p99 <= 1.3
