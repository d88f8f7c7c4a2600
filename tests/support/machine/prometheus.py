"""A real Prometheus and Alertmanager on loopback, where the machine has them."""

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


def program(name: str, package: str = "prometheus") -> str:
    """Return where one of Prometheus' programs is; skip the test if it is not there."""
    found = shutil.which(name)
    if found is None:
        missing = f"there is no {name}: on Debian `apt-get install {package}`"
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
    command += [f"--storage.tsdb.path={config.parent / 'prometheus-data'}"]
    with _serving(command, config.parent / "prometheus.log") as url:
        yield Prometheus(url)


@contextmanager
def alertmanager(config: Path) -> Iterator[str]:
    """Run an Alertmanager without clustering, and yield its URL."""
    found = program("prometheus-alertmanager", package="prometheus-alertmanager")
    command = [found, f"--config.file={config}", "--cluster.listen-address="]
    command += [f"--storage.path={config.parent / 'alertmanager-data'}"]
    share = Path(found).resolve().parents[1] / "share"
    if share != Path("/usr/share"):
        # Debian's build reads its templates from /usr/share, even if only unpacked.
        mount = ("sh", "-c", 'mount --bind "$0" /usr/share && exec "$@"', str(share))
        command = ["unshare", "--map-root-user", "--mount", *mount, *command]
    with _serving(command, config.parent / "alertmanager.log") as url:
        yield url


@contextmanager
def _serving(command: list[str], log: Path) -> Iterator[str]:
    ports = ReservedPorts()
    address = f"{LOOPBACK}:{ports.take()}"
    command = [*command, f"--web.listen-address={address}"]
    with log.open("wb") as output:
        process = subprocess.Popen(command, stdout=output, stderr=output)
    try:
        url = f"http://{address}"

        def is_ready() -> bool:
            assert process.poll() is None, f"{log.stem} has ended: see {log}"
            reply = try_ask(url, "/-/ready")
            return reply is not None and reply.status == 200

        wait_until(is_ready, f"a ready {log.stem}")
        yield url
    finally:
        process.terminate()
        process.wait(timeout=STOP_S)
        ports.close()
