"""The three services as processes, to be killed."""

import asyncio
import sys
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from bench.launchers.replica import TOP, environment

STARTS_S = 30.0


@dataclass(frozen=True, slots=True)
class Service:
    """One that runs, or ran."""

    # Of the process, for people.
    name: str
    port: int
    process: Process

    @property
    def is_running(self) -> bool:
        """Whether it has not ended."""
        return self.process.returncode is None


@asynccontextmanager
async def services(
    name: str, count: int, urls: list[str]
) -> AsyncIterator[list[Service]]:
    """Run so many instances of a service, each a process that registers itself."""
    processes = [
        await asyncio.create_subprocess_exec(
            *(sys.executable, "-m", "tests.programs.demo.service", name),
            cwd=TOP,
            env=environment({"SERVICE_REGISTRY_URL": ",".join(urls)}),
            stdin=PIPE,
            stdout=PIPE,
            stderr=DEVNULL,
        )
        for _ in range(count)
    ]
    try:
        started = []
        for number, process in enumerate(processes, 1):
            assert process.stdout is not None
            async with asyncio.timeout(STARTS_S):
                port = int(await process.stdout.readline())
            started.append(Service(f"{name}-{number}", port, process))
        yield started
    finally:
        for process in processes:
            if process.returncode is None:
                process.kill()
            await process.wait()
