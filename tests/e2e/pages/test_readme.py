"""The README's call through the proxy. tests/programs/first_steps.py runs all steps."""

import os
import signal
import subprocess
import sys
from contextlib import closing, suppress

import pytest

from bench.launchers.ports import ReservedPorts
from tests.support.macos import macos_environment
from tests.support.pages import RUN_S, TOP, block_with, replaced

pytestmark = pytest.mark.e2e


def test_the_service_is_called_by_name_on_a_mac(cluster):
    with closing(ReservedPorts()) as ports, macos_environment() as environment:
        port, proxy = ports.take(), ports.take()
        script = replaced(
            block_with("bash", "/register") + block_with("bash", "registry proxy"),
            {
                "source .venv/bin/activate": "true",
                "python ": f"{sys.executable} ",
                "registry proxy": f"{sys.executable} -m registry proxy --listen PROXY",
                "8190": "SERVICE",
                "127.0.0.1:8180": "PROXY",
                "http://localhost:8110": "REPLICA",
                "http://localhost:8100": "REPLICA",
            },
        )
        url = cluster.urls[0]
        real = {"SERVICE": str(port), "PROXY": f"127.0.0.1:{proxy}", "REPLICA": url}
        with subprocess.Popen(
            ["bash", "-ec", replaced(script, real)],
            cwd=TOP,
            env=environment | {"SERVICE_REGISTRY_URL": url},
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        ) as terminal:
            try:
                said, _ = terminal.communicate(timeout=RUN_S)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(terminal.pid, signal.SIGKILL)

    assert "Hello from my-service\n" in said
