"""The health check of the image, run against a server."""

import asyncio
import os
from pathlib import Path

import pytest

from bench.fakes.clock import LoopClock
from bench.launchers.certificates import Authority
from registry.http.access.certificates import Certificates, TlsFiles
from tests.support.api.harness import LOOPBACK
from tests.support.api.surface import context_of, server_of
from tests.support.api.use_cases import UseCases
from tests.support.pages import TOP

_DOCKERFILE = (TOP / "deploy" / "Dockerfile").read_text()
CHECK = _DOCKERFILE.partition("\nHEALTHCHECK")[2].partition(" CMD ")[2].splitlines()[0]
CERT_FILE = "SERVICE_REGISTRY_TLS_CERT_FILE"


@pytest.mark.parametrize("has_tls", [False, True])
async def test_a_replica_is_healthy_with_https_as_well(
    has_tls: bool, tmp_path: Path
) -> None:
    made = Authority(tmp_path).issue("server", dns=("localhost",))
    files = TlsFiles(str(made.cert_file), str(made.key_file))
    tls = Certificates(files, are_clients_known_otherwise=True).context
    server = server_of(
        context_of(UseCases(clock=LoopClock())),
        host=LOOPBACK,
        port=0,
        tls=tls if has_tls else None,
    )
    await server.start()
    try:
        process = await asyncio.create_subprocess_shell(
            CHECK.replace(":8100/", f":{server.port}/"),
            env=os.environ | {CERT_FILE: files.cert_file if has_tls else ""},
        )
        assert await process.wait() == 0
    finally:
        await server.stop()
