"""Runs `crowd.go`: thousands of clients that give up, and try the next server."""

import os
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Literal, NamedTuple
from urllib.parse import urlsplit

import msgspec

SOURCE = Path(__file__).with_suffix(".go")
BUILD_S = 300.0

# A request that is repeated, a stream of HTTP/1.1, or one of gRPC.
Kind = Literal["request", "stream", "grpc"]


class Counts(NamedTuple):
    """``served``: the clients whose last request was answered."""

    served: int
    not_found: int


class Crowd:
    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self._process = process

    def say(self, line: bytes) -> bytes:
        """Send a line, and return the answer."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(line + b"\n")
        self._process.stdin.flush()
        return self._process.stdout.readline()

    def counts(self) -> Counts:
        return Counts(*map(int, self.say(b"").split()))


def build(go: str, folder: Path) -> Path:
    """Return the program."""
    built = folder / "crowd"
    command = [go, "build", "-o", str(built), str(SOURCE)]
    settings = os.environ | {"CGO_ENABLED": "0"}
    subprocess.run(command, check=True, timeout=BUILD_S, env=settings, cwd=folder)
    return built


@contextmanager
def crowd(
    program: Path,
    urls: Sequence[str],
    requests: Sequence[bytes],
    *,
    kind: Kind,
    patience_s: float,
    every_s: float,
) -> Iterator[Crowd]:
    """Run one client for each request."""
    plan = {
        "addresses": [urlsplit(url).netloc for url in urls],
        "requests": requests,
        "kind": kind,
        "has_tls": urls[0].startswith("https:"),
        "patience_s": patience_s,
        "every_s": every_s,
    }
    pipe = subprocess.PIPE
    # Linux shares the cores among sessions, and each replica has its own.
    with subprocess.Popen(
        [program], stdin=pipe, stdout=pipe, start_new_session=True
    ) as process:
        try:
            running = Crowd(process)
            running.say(msgspec.json.encode(plan))
            yield running
        finally:
            process.kill()
