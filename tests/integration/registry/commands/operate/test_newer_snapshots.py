"""The snapshot commands with the files of a newer version."""

import json
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import msgspec
import pytest
from click.testing import CliRunner, Result

from cluster.ledger import Ledger
from cluster.storage.snapshot_file import SavedMeta, encoded
from registry.commands.root import root
from registry.replication.state_machine import ReplicatedCatalog
from registry.state.catalog.commands import SCHEMA

CLUSTER = "00000000000000aa"
Change = Callable[[list[bytes]], list[bytes]]


def command(*arguments: object) -> Result:
    return CliRunner().invoke(root, list(map(str, arguments)))


def content(index: int, schema: int = SCHEMA, change: Change = list) -> bytes:
    ledger = Ledger(ReplicatedCatalog(), schema)
    ledger.index, ledger.min_schema = index, schema
    meta = SavedMeta(index, 1, CLUSTER, 1, ("a",), saved_at_ms=1000 * index)
    return b"".join(encoded(meta, change(list(ledger.snapshot()))))


def adding(*chunk: object) -> Change:
    return lambda chunks: [*chunks, msgspec.msgpack.encode(chunk)]


def newer(index: int) -> bytes:
    return content(index, SCHEMA + 1, adding("future", []))


class Replica(HTTPServer):
    """Answers `GET /snapshot` with ``content``."""

    content = b""
    confirmed = 0

    def save(self, content: bytes, *arguments: object) -> Result:
        self.content = content
        url = f"http://127.0.0.1:{self.server_port}"
        return command("snapshot", "save", *arguments, "--url", url)


class Handler(BaseHTTPRequestHandler):
    server: Replica

    def do_GET(self) -> None:
        self._answer(self.server.content)

    def do_POST(self) -> None:
        self.server.confirmed += 1
        self._answer(b"{}")

    def _answer(self, body: bytes) -> None:
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@pytest.fixture
def replica() -> Iterator[Replica]:
    with Replica(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize(
    ("sent", "why"),
    [
        (newer(5), f"it has schema {SCHEMA + 1}, and this version knows {SCHEMA}"),
        (content(5, SCHEMA + 1, lambda c: [*c[:2], b"\x01"]), "it has schema"),
        (content(5, change=adding("future", [])), "unknown sections or fields"),
        (content(5, change=adding("services", [["a", 1, 2]])), "or fields"),
    ],
    ids=["schema", "header", "section", "field"],
)
def test_save_keeps_it_and_says_what_was_not_verified(
    replica: Replica, tmp_path: Path, sent: bytes, why: str
) -> None:
    saved = replica.save(sent, tmp_path / "x", "--output", "json")

    assert (saved.exit_code, replica.confirmed) == (0, 1)
    assert (tmp_path / "x").read_bytes() == sent
    assert why in saved.stderr
    told = json.loads(saved.stdout)
    assert why in told["unverified"]
    assert (told["index"], told["services"]) == (5, None)


@pytest.mark.parametrize(
    "sent",
    [
        newer(5)[:-1],
        newer(5).replace(b"future", b"futuRe"),
        content(5, change=adding("services", [["a", 1]])),
        content(5, change=lambda chunks: [*chunks, b"\xc1"]),
        content(5, change=lambda chunks: [*chunks[:2], b"\x01"]),
    ],
    ids=["cut", "flipped", "contradiction", "no msgpack", "no header"],
)
def test_save_refuses_a_damaged_one(
    replica: Replica, tmp_path: Path, sent: bytes
) -> None:
    saved = replica.save(sent, tmp_path / "x")

    assert (saved.exit_code, replica.confirmed) == (1, 0)
    assert "upgrade" not in saved.output
    assert not list(tmp_path.iterdir())


def test_keep_bounds_newer_files_and_spares_the_last_verified_one(
    replica: Replica, tmp_path: Path
) -> None:
    for sent in (content(1), content(2), *map(newer, range(3, 8))):
        saved = replica.save(sent, tmp_path, "--keep", 2)

    left = {file.read_bytes() for file in tmp_path.iterdir()}
    assert left == {content(2), newer(6), newer(7)}
    assert "stays, too, because this version can restore it" in saved.stderr


def test_one_file_for_all_backups_keeps_the_last_verified_one(
    replica: Replica, tmp_path: Path
) -> None:
    for sent in (content(1), content(2), newer(3), newer(4)):
        replica.save(sent, tmp_path / "x")

    left = {file.name: file.read_bytes() for file in tmp_path.iterdir()}
    assert left == {"x": newer(4), "x.verified": content(2)}


def test_other_commands_ask_for_the_newer_version(
    replica: Replica, tmp_path: Path
) -> None:
    backups, data = tmp_path / "backups", tmp_path / "data"
    backups.mkdir()
    for sent in (content(1), newer(2)):
        replica.save(sent, backups)
    old, new = sorted(backups.iterdir())

    for arguments in (
        ("inspect", new),
        ("inspect", backups),
        ("newest", backups),
        ("compare", old, new),
        ("restore", backups, "--data-dir", data),
    ):
        result = command("snapshot", *arguments)
        assert result.exit_code == 1
        assert f"{new} has right checksums, but a newer version" in result.output
        assert "in the version of the replicas" in result.output
        assert "the one before it" not in result.output
    assert not data.exists()
