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
BASIC = "Basic " + base64.b64encode(f"{USER}:{PASSWORD}".encode()).decode()
PACKAGES = TOP / ".venv" / "cap" / "node_modules"
FILES = Path(__file__).parent / "cap"
START_S = 60.0
# Two services: the product's, and the same without its action.
BY_ACTION, BY_BATCH = "logs", "plain"


class CapServer:
    """Runs until its context ends; the database is in its memory."""

    def __init__(self, port: int, authorization: str = BASIC) -> None:
        self.root = f"http://127.0.0.1:{port}"
        self._authorization = authorization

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
            found += map(_entry, rows)
            after = found[-1].event_id
        return found

    def _rows(self, url: str) -> list[dict[str, Any]]:
        rows: list[dict[str, Any]] = orjson.loads(self._ask(url))["value"]
        return rows

    def _ask(self, url: str, body: bytes | None = None) -> bytes:
        headers = {"authorization": self._authorization}
        if body is not None:
            headers["content-type"] = "application/json"
        request = urllib.request.Request(url, data=body, headers=headers)
        with urllib.request.urlopen(request, timeout=30) as answer:
            content: bytes = answer.read()
            return content


def _entry(row: dict[str, Any]) -> LogEntry:
    # CAP sends an Int64 as a string, because JavaScript's numbers would round it.
    seq = None if row["seq"] is None else int(row["seq"])
    return LogEntry(**{name: row[name] for name in FIELDS} | {"seq": seq})


def _lay_out(folder: Path) -> None:
    """Make a CAP project of the product's service."""
    (folder / "srv").mkdir(parents=True)
    for name in ("package.json", "server.js"):
        (folder / name).write_bytes((FILES / name).read_bytes())
    for path, text in cap.FOR_PASSWORDS.items():
        (folder / path).write_text(text)
    model = cap.FOR_PASSWORDS["srv/logs.cds"]
    lines = [line for line in model.splitlines() if "action" not in line]
    plain = "\n".join(lines).replace("v4/logs", "v4/plain")
    plain = plain.replace("LogService", "PlainService")
    (folder / "srv" / "plain.cds").write_text(plain)


@contextmanager
def cap_server(folder: Path, *, port: int = 0) -> Iterator[CapServer]:
    """Run the service with passwords, in a new folder. Port 0: a free one."""
    _lay_out(folder)
    with serving(folder, port=port, settings={}) as found:
        yield CapServer(found)


@contextmanager
def serving(folder: Path, *, port: int = 0, settings: dict[str, str]) -> Iterator[int]:
    """Run the project in a folder; yield its port."""
    assert PACKAGES.exists(), "make test-hana installs what this needs"
    (folder / "node_modules").symlink_to(PACKAGES)
    ports = ReservedPorts()  # Held to the end: node may listen there all the same.
    port = port or ports.take()
    command: Sequence[str] = (
        "node", "--require", str(FILES / "lifeline.js"),
        "node_modules/@sap/cds/bin/serve.js", "all", "--in-memory",
    )  # fmt: skip
    log = folder / "log"
    with log.open("wb") as out:
        process = subprocess.Popen(
            command,
            cwd=folder,
            env={**os.environ, **settings, "PORT": str(port)},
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
        yield port
    finally:
        process.kill()
        process.communicate()
        ports.close()
