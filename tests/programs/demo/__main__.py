"""``make demo``: python -m tests.programs.demo PAGE."""

import asyncio
import logging
import sys
import tempfile
from pathlib import Path

from rich.console import Console

from bench.launchers.cluster import ProcessCluster, process_cluster
from tests.programs.demo.page import page
from tests.programs.demo.recording import CALL, READ, WRITE, Recording
from tests.programs.demo.story import play

SETTINGS = {"HEALTH_CHECK_INTERVAL": "1", "HEALTH_CHECK_TIMEOUT": "0.5"}


CLOCK_EVERY_S = 0.1


def main(path: Path) -> int:
    """Play the demo and leave its page; 1 if anything acknowledged was lost."""
    # What it would warn of, an outage of seconds, is what the demo shows.
    logging.getLogger("registry.client").setLevel(logging.ERROR)
    console, recording = Console(highlight=False), Recording()
    with (
        tempfile.TemporaryDirectory(prefix="registry-demo-") as folder,
        process_cluster(
            Path(folder), with_key=True, settings=lambda _: SETTINGS, start=False
        ) as cluster,
    ):
        lost = asyncio.run(_play(cluster, recording, console))
    path.write_text(page(recording), encoding="utf-8")
    console.print(f"\nAll of it as a picture: {path.absolute()}", soft_wrap=True)
    return 1 if lost else 0


async def _play(cluster: ProcessCluster, recording: Recording, console: Console) -> int:
    """Play it under a stopwatch, which only a terminal shows."""

    def tell(text: str) -> None:
        console.print(f"[dim]{recording.now_s:5.1f} s[/dim]  {text}", soft_wrap=True)

    with console.status("") as status:

        async def run_clock() -> None:
            while True:
                done = [one.kind for one in recording.asked if one.is_done]
                counts = ", ".join(f"{done.count(k)} {k}s" for k in (CALL, WRITE, READ))
                status.update(f"[bold]{recording.now_s:.1f} s[/bold]  {counts} done")
                await asyncio.sleep(CLOCK_EVERY_S)

        clock = asyncio.create_task(run_clock(), name="clock")
        try:
            return await play(cluster, recording, tell)
        finally:
            clock.cancel()


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
