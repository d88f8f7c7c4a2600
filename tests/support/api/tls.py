"""The HTTP interface in this process, with TLS."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from bench.fakes.clock import LoopClock
from bench.launchers.certificates import Authority
from registry.http.access.certificates import Certificates, TlsFiles
from registry.http.access.gate import Gate
from tests.support.api.harness import LOOPBACK
from tests.support.api.surface import context_of, server_of
from tests.support.api.use_cases import UseCases


def files_of(authority: Authority, name: str = "server") -> TlsFiles:
    """Return files with a certificate for localhost."""
    made = authority.issue(name, dns=("localhost",))
    return TlsFiles(str(made.cert_file), str(made.key_file), str(authority.ca_file))


@asynccontextmanager
async def serving(
    certificates: Certificates,
    gate: Gate | None = None,
    max_connections: int | None = None,
) -> AsyncIterator[int]:
    """Serve with them; yield the port."""
    server = server_of(
        context_of(UseCases(clock=LoopClock()), gate=gate),
        host=LOOPBACK,
        port=0,
        tls=certificates.context,
        max_connections=max_connections,
    )
    await server.start()
    try:
        yield server.port
    finally:
        await server.stop()
