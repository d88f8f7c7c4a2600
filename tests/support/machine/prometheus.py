"""A real Prometheus on loopback, where the machine has one."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlencode

import pytest

from bench.launchers.http import ask, try_ask
from bench.launchers.ports import LOOPBACK, ReservedPorts
from bench.launchers.waiting import wait_until

STOP_S = 30.0


def program(name: str) -> str:
    """Return where one of Prometheus' programs is; skip the test if it is not there."""
    found = shutil.which(name)
    if found is None:
        missing = f"there is no {name}: on Debian `apt-get install prometheus`"
        assert os.environ.get("CI") != "true", missing
        pytest.skip(missing)
    return found


class Prometheus:
    """One that runs."""

    def __init__(self, url: str) -> None:
        self.url = url

    def query(self, expression: str) -> list[dict[str, str]]:
        """Return the labels of each series of an answer, its value as ``value``."""
        reply = ask(self.url, f"/api/v1/query?{urlencode({'query': expression})}")
        assert reply.status == 200, f"{expression}: {reply.body!r}"
        data = reply["data"]
        assert isinstance(data, dict)
        if data["resultType"] != "vector":
            return []
        return [s["metric"] | {"value": s["value"][1]} for s in data["result"]]


@contextmanager
def running(config: Path) -> Iterator[Prometheus]:
    """Run one by this configuration; its data lies beside it."""
    command = [program("prometheus"), f"--config.file={config}"]
    ports = ReservedPorts()
    address = f"{LOOPBACK}:{ports.take()}"
    command += [f"--storage.tsdb.path={config.parent / 'prometheus-data'}"]
    command += [f"--web.listen-address={address}"]
    with (config.parent / "prometheus.log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=log)
    try:
        one = Prometheus(f"http://{address}")

        def is_ready() -> bool:
            assert process.poll() is None, "Prometheus has ended: see its log"
            reply = try_ask(one.url, "/-/ready")
            return reply is not None and reply.status == 200

        wait_until(is_ready, "a ready Prometheus")
        yield one
    finally:
        process.terminate()
        process.wait(timeout=STOP_S)
        ports.close()
