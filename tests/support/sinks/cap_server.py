"""SAP's own framework (CAP) with the product's log service, as a process.

Its packages are installed once by ``make test-hana``, into the environment's folder.
"""

import base64
import os
import subprocess
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import orjson

from bench.launchers.ports import ReservedPorts
from bench.launchers.replica import TOP
from bench.launchers.waiting import wait_until
from registry.telemetry.sinks import cap
from registry.telemetry.sinks.entry import FIELDS, LogEntry

USER, PASSWORD = "LOGGER", "Secret1234"
PACKAGES = TOP / ".venv" / "cap" / "node_modules"
FILES = Path(__file__).parent / "cap"
START_S = 60.0
# Two services: the product's, and the same without its action.
BY_ACTION, BY_BATCH = "logs", "plain"


class CapServer:
    """Runs until its context ends; the database is in its memory."""

    def __init__(self, port: int) -> None:
        self.root = f"http://127.0.0.1:{port}"

    def url(self, service: str = BY_ACTION) -> str:
        """Return what HANA_ODATA_URL would be."""
        return f"{self.root}/odata/v4/{service}/LogEvents"

    def faults(self, *names: str) -> None:
        """Have the next writes meet these faults, one each; see ``server.js``."""
        self._ask(f"{self.root}/faults", orjson.dumps(names))

    def entries(self, service: str = BY_ACTION) -> list[LogEntry]:
        """Return what is in the table."""
        found: list[LogEntry] = []
        after = "00000000-0000-0000-0000-000000000000"
        page = f"{self.url(service)}?$orderby=event_id&$top=1000"
        # By the last key, not by a number: more may come in meanwhile.
        while rows := self._rows(f"{page}&$filter=event_id%20gt%20{after}"):
            found += [LogEntry(**{name: row[name] for name in FIELDS}) for row in rows]
            after = found[-1].event_id
        return found

    def _rows(self, url: str) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = orjson.loads(self._ask(url))["value"]
        return rows

    def _ask(self, url: str, body: bytes | None = None) -> bytes:
        credentials = base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
        headers = {"authorization": f"Basic {credentials}"}
        if body is not None:
            headers["content-type"] = "application/json"
        request = urllib.request.Request(url, data=body, headers=headers)
        with urllib.request.urlopen(request, timeout=30) as answer:
            content: bytes = answer.read()
            return content


def _lay_out(folder: Path) -> None:
    """Make a CAP project of the product's service."""
    (folder / "srv").mkdir(parents=True)
    for name in ("package.json", "server.js"):
        (folder / name).write_bytes((FILES / name).read_bytes())
    (folder / "srv" / "logs.cds").write_text(cap.MODEL)
    (folder / "srv" / "logs.js").write_text(cap.HANDLER)
    lines = [line for line in cap.MODEL.splitlines() if "action" not in line]
    plain = "\n".join(lines).replace("v4/logs", "v4/plain")
    plain = plain.replace("LogService", "PlainService")
    (folder / "srv" / "plain.cds").write_text(plain)
    (folder / "node_modules").symlink_to(PACKAGES)


@contextmanager
def cap_server(folder: Path, *, port: int = 0) -> Iterator[CapServer]:
    """Run the service in a new folder; end it at the end. Port 0: a free one."""
    assert PACKAGES.exists(), "make test-hana installs what this needs"
    _lay_out(folder)
    ports = ReservedPorts()  # Held to the end: node may listen there all the same.
    port = port or ports.take()
    command: Sequence[str] = (
        "node", "node_modules/@sap/cds/bin/serve.js", "all", "--in-memory",
    )  # fmt: skip
    log = folder / "log"
    with log.open("wb") as out:
        process = subprocess.Popen(
            command,
            cwd=folder,
            env={**os.environ, "PORT": str(port)},
            stdin=subprocess.PIPE,  # It ends when that does, however we end.
            stdout=out,
            stderr=subprocess.STDOUT,
            start_new_session=True,
        )

    def is_listening() -> bool:
        assert process.poll() is None, log.read_text()
        return b"launched in" in log.read_bytes()

    try:
        wait_until(is_listening, "a CAP server", deadline_s=START_S)
        yield CapServer(port)
    finally:
        process.kill()
        process.communicate()
        ports.close()
