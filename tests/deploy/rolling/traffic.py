"""The versions of shop, and steady calls to it."""

import subprocess
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from bench.launchers.waiting import wait_until
from tests.programs.chaos.beds import container_engine as engine
from tests.support.pages import replaced

PAGE = "docs/guides/deploy.md"
IMAGE = f"service-registry-shop-{engine.TAG}"
WAIT_S = 120.0
_HERE = Path(__file__).parent
_WITH_PROXY = (
    "env SERVICE_REGISTRY_REGISTER=false SERVICE_REGISTRY_PROXY_SERVICE=shop"
    " /opt/venv/bin/registry run --name checkout --port 1 --proxy -- python3 -c"
)


def shop(version: str) -> str:
    """Return the program's text. The version "broken" never opens its port."""
    text = replaced((_HERE / "shop.py").read_text(), {"unknown": version})
    return f"#!/usr/bin/env python3\n{text}"


def build(image: str, version: str, start: str) -> None:
    """Build an image with /shop. ``start``: the last lines of its Dockerfile."""
    with TemporaryDirectory() as folder:
        Path(folder, "shop").write_text(shop(version))
        Path(folder, "shop").chmod(0o755)
        Path(folder, "Dockerfile").write_text(
            f"FROM {engine.IMAGE}\nHEALTHCHECK NONE\nUSER root\n"
            f"RUN ln -s /opt/venv /opt/registry\nUSER 10001\nCOPY shop /\n{start}\n"
        )
        engine.build(f"{image}:{version}", Path(folder))


@contextmanager
def posting(inside: Sequence[str], folder: Path) -> Iterator[Counter[str]]:
    """Call shop during the block, which must leave only version 2 running.

    ``inside``: the words that run a command beside the registry, with its stdin.
    Afterwards the counter has each version that answered, and each error.
    """
    log, results = folder / "calls", Counter[str]()
    command = [*inside, *_WITH_PROXY.split(), (_HERE / "caller.py").read_text()]
    with (
        log.open("w") as output,
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=output) as caller,
    ):
        try:
            wait_until(log.read_text, "the first response", deadline_s=WAIT_S)
            yield results
            wait_until(
                lambda: log.read_text().endswith("2\n" * 20),
                "responses of only the new version",
                deadline_s=WAIT_S,
            )
            caller.communicate(timeout=WAIT_S)
        finally:
            caller.kill()
    assert caller.returncode == 0
    results.update(log.read_text().splitlines())
