"""How a run came to be: its code, the load generator, and the measured peers."""

import os
import platform
import subprocess
from collections.abc import Mapping
from pathlib import Path

from bench.load import cores, wrk
from bench.peers import consul, eureka, proxies
from bench.peers.versions import among
from bench.runs.results import Made
from registry.version import VERSION

TOP = Path(__file__).parents[2]
# How each is asked for its version.
VERSIONS = {"wrk": "-v", "nginx": "-v", "etcd": "--version", "coredns": "-version"}
ANSWER_S = 5.0


def made(
    arguments: tuple[str, ...], *, is_quick: bool, named: Mapping[str, str]
) -> Made:
    """Tell how the run that begins now is made; ``named`` are programs by peer."""
    versions = {
        name: version(named.get(name, name), ask) for name, ask in VERSIONS.items()
    }
    versions[consul.NAME] = version(named.get(consul.NAME, consul.PROGRAM), "version")
    versions[eureka.NAME] = eureka.version()
    versions["envoy"] = version(str(proxies.ENVOY), "--version").rpartition(" ")[2]
    versions["registry"] = VERSION
    for name, given in among(named).items():
        versions[name] = given if Path(given).expanduser().is_dir() else commit(given)
    return Made(
        arguments=arguments,
        is_quick=is_quick,
        cores=cores.count(),
        generator="wrk" if wrk.is_here() else "ours",
        versions={name: found for name, found in versions.items() if found},
        load_average=os.getloadavg()[0],
    )


def machine() -> str:
    """Describe what this runs on, and how busy others keep it."""
    model = platform.processor() or platform.machine()
    info = Path("/proc/cpuinfo")
    if info.exists():
        for line in info.read_text().splitlines():
            if line.startswith("model name"):
                model = line.partition(":")[2].strip()
                break
    load = ", ".join(f"{value:.1f}" for value in os.getloadavg())
    return (
        f"{model}, {os.cpu_count()} cores, {platform.system()} {platform.release()}, "
        f"Python {platform.python_version()}, load average {load}"
    )


def version(program: str, ask: str) -> str:
    """Return the first line of what a program says of itself; "" if it is not here."""
    ended = _run(program, ask)
    if ended is None:
        return ""
    # Some write it to the one, some to the other, and wrk ends with 1.
    return (ended.stdout + ended.stderr).strip().partition("\n")[0].strip()


def commit(which: str = "--dirty") -> str:
    """Name a commit, or the state of the code; "?" without a clone or without git."""
    ended = _run("git", "describe", "--always", "--abbrev=10", which)
    return ("" if ended is None else ended.stdout.strip()) or "?"


def _run(*command: str) -> subprocess.CompletedProcess[str] | None:
    """Run what only tells something; None if that cannot be."""
    try:
        return subprocess.run(
            command,
            cwd=TOP,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
            timeout=ANSWER_S,
        )
    except OSError, subprocess.TimeoutExpired:
        return None
