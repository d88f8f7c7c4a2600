"""Runs DNS on a replica that has ``dns.bind_address``."""

from typing import TYPE_CHECKING

import structlog

from registry.http.connections.open_files import for_dns, read_limit
from registry.protocols.frontend import Context, Frontend

if TYPE_CHECKING:
    from registry.protocols.dns.server import DnsServer

log = structlog.get_logger()


class DnsFrontend(Frontend):
    def __init__(self, context: Context) -> None:
        self._config = context.config
        self._server: DnsServer | None = None
        if context.config.dns.bind_address is not None:
            self._server = _server_for(context)
            self.max_connections = for_dns(read_limit()[0])

    async def start(self) -> None:
        config, where = self._config, self._config.dns.bind_address
        if self._server is None or where is None:
            return
        await self._server.listen(where, max_connections=self.max_connections)
        log.info("Answering DNS", dns=str(where), zone=config.dns.zone)
        if config.auth.tokens_file or config.tls.client_ca_file:
            log.warning(
                "DNS needs no token: every client that reaches it finds all services",
                dns=str(where),
                hint="see docs/guides/dns.md",
            )

    async def run(self) -> None:
        if self._server is not None:
            await self._server.run()

    async def stop(self) -> None:
        if self._server is not None:
            await self._server.close()


def _server_for(context: Context) -> DnsServer:
    # Imported late: dnspython would add a tenth of a second to each start without DNS.
    from registry.protocols.dns.server import DnsServer

    server = DnsServer(context)
    context.listen(server)
    context.metrics.register_families(server.families)
    context.metrics.register_source(server.counters)
    return server
