"""The port of xDS: gRPC's server, its TLS, and the methods that it offers."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from urllib.parse import unquote

import grpc
import structlog

from registry.config.settings import Address
from registry.errors import RegistryError, TooManyWatchers
from registry.http.access.certificates import Certificates, Pem
from registry.http.connections.lifetimes import MAX_AGE_S
from registry.http.request import ConnectionPeer
from registry.protocols import listening
from registry.protocols.frontend import CannotListen
from registry.protocols.xds.grpc.access_logs import AccessLogs
from registry.protocols.xds.grpc.pool import LINGERS_S
from registry.protocols.xds.grpc.stream import Call
from registry.protocols.xds.grpc.streams import OpenStreams, Streams
from registry.protocols.xds.resources import ResourceType
from registry.support.names.addresses import canonical_host

VARIABLE = "SERVICE_REGISTRY_XDS_BIND"
MAX_REQUEST_BYTES = 4 * 1024 * 1024
STOP_WITHIN_S = 1.0
# The limit on concurrent gRPC calls. It includes streams that we have ended, because
# gRPC keeps such a stream until its client has read the final status.
MAX_CALLS = 20_000
OPTIONS = {
    # With SO_REUSEPORT, two replicas could share the port, and each would get half the
    # clients.
    "grpc.so_reuseport": 0,
    "grpc.max_receive_message_length": MAX_REQUEST_BYTES,
    # Turn off the probes with which gRPC measures the bandwidth-delay product (BDP) to
    # size its buffers. With them, gRPC buffers megabytes for each stream that sends
    # faster than we read.
    "grpc.http2.bdp_probe": 0,
    "grpc.server_handshake_timeout_ms": 10_000,
    # Close idle connections, so that a refused client cannot keep its connection. gRPC
    # takes up to twice this time to do so.
    "grpc.max_connection_idle_ms": int(1_000 * LINGERS_S / 2),
    # At this age, a connection accepts no new streams, but open streams continue. The
    # client's next stream needs a new connection, which a load balancer may send to
    # another replica. gRPC varies this time by a tenth.
    "grpc.max_connection_age_ms": int(1_000 * MAX_AGE_S * 0.8),
    # After a restart, all clients connect at once. By default, gRPC lets only 1,000
    # calls wait to be accepted.
    "grpc.server.max_pending_requests": MAX_CALLS,
    "grpc.server.max_pending_requests_hard_limit": MAX_CALLS,
    # By default, waiting calls are cancelled after 30 s, and each retry costs another
    # handshake.
    "grpc.server_max_unrequested_time_in_server": 300,
    # Keepalive pings detect clients that have vanished.
    "grpc.keepalive_time_ms": 30_000,
    "grpc.keepalive_timeout_ms": 20_000,
    "grpc.http2.ping_timeout_ms": 20_000,
    "grpc.http2.max_pings_without_data": 0,
    # Allow frequent pings from clients. By default, a client that pings more often than
    # every five minutes is disconnected.
    "grpc.keepalive_permit_without_calls": 1,
    "grpc.http2.min_ping_interval_without_data_ms": 500,
}

# Envoy's gRPC services: (service, method suffix, resource type). Each service has two
# methods, such as StreamClusters and DeltaClusters.
_SERVICES = (
    ("discovery.v3.AggregatedDiscoveryService", "AggregatedResources", None),
    ("cluster.v3.ClusterDiscoveryService", "Clusters", ResourceType.CLUSTER),
    ("endpoint.v3.EndpointDiscoveryService", "Endpoints", ResourceType.ENDPOINTS),
    ("listener.v3.ListenerDiscoveryService", "Listeners", ResourceType.LISTENER),
    ("route.v3.RouteDiscoveryService", "Routes", ResourceType.ROUTE),
)
_LOG_SERVICE = "accesslog.v3.AccessLogService"
# gRPC status codes by HTTP status.
_CODES = {
    400: grpc.StatusCode.INVALID_ARGUMENT,
    401: grpc.StatusCode.UNAUTHENTICATED,
    408: grpc.StatusCode.DEADLINE_EXCEEDED,
    429: grpc.StatusCode.RESOURCE_EXHAUSTED,
}

log = structlog.get_logger()


class Server:
    def __init__(
        self, streams: Streams, logs: AccessLogs, certificates: Certificates | None
    ) -> None:
        self._streams = streams
        self._logs = logs
        self._certificates = certificates
        self._server: Any = None
        # Opens the same port again; None before ``listen`` and after ``close``.
        self._open_again: Callable[[], Awaitable[int]] | None = None
        self._changing = asyncio.Lock()

    async def listen(self, where: Address, *, max_connections: int) -> int:
        """Start the server, and return the port that it listens on.

        Raises CannotListen.
        """
        port = await self._open(where, max_connections)
        self._open_again = partial(
            self._open, Address(where.host, port), max_connections
        )
        return port

    async def pause(self) -> None:
        """Close the port and all connections."""
        async with self._changing:
            if self._server is not None:
                await self._server.stop(STOP_WITHIN_S)
                self._server = None

    async def resume(self) -> None:
        """Open the port after ``pause``. Raises CannotListen."""
        async with self._changing:
            if self._open_again is not None:
                await self._open_again()

    async def close(self) -> None:
        self._open_again = None
        await self.pause()

    async def _open(self, where: Address, max_connections: int) -> int:
        with listening.explained(where, VARIABLE, usual_port=18000):
            family, address = await listening.look_up(where)
            # Try the bind ourselves, because gRPC does not say why it cannot bind.
            with socket.socket(family) as trial:
                trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
                trial.bind(address)
        options = {**OPTIONS, "grpc.max_allowed_incoming_connections": max_connections}
        server = grpc.aio.server(
            handlers=self._handlers(),
            options=[*options.items()],
            maximum_concurrent_rpcs=MAX_CALLS,
        )
        target = str(Address(address[0], where.port))
        try:
            if self._certificates is None:
                port: int = server.add_insecure_port(target)
            else:
                port = server.add_secure_port(target, _tls(self._certificates))
        except RuntimeError as error:
            cause = "the port was just taken"
            if self._certificates is not None:
                cause = "gRPC cannot use the certificate; its key must be RSA or ECDSA"
            raise CannotListen(
                f"cannot listen on {where} ({VARIABLE}): {cause}"
            ) from error
        self._server = server
        await server.start()
        return port

    def _handlers(self) -> list[Any]:
        services: list[tuple[str, list[str], OpenStreams[Any], ResourceType | None]] = [
            (service, [f"Stream{what}", f"Delta{what}"], self._streams, kind)
            for service, what, kind in _SERVICES
        ]
        services.append((_LOG_SERVICE, ["StreamAccessLogs"], self._logs, None))
        return [
            grpc.method_handlers_generic_handler(
                f"envoy.service.{service}",
                {
                    method: grpc.stream_stream_rpc_method_handler(
                        partial(self._serve, streams, method, kind)
                    )
                    for method in methods
                },
            )
            for service, methods, streams, kind in services
        ]

    async def _serve(
        self,
        streams: OpenStreams[Any],
        method: str,
        kind: ResourceType | None,
        _requests: object,
        context: Any,
    ) -> None:
        sent = dict(context.invocation_metadata() or ())
        call = Call(
            method=method,
            is_delta=method.startswith("Delta"),
            kind=kind,
            caller=_caller(context),
            peer=context.peer(),
            authorization=sent.get("x-registry-token") or sent.get("authorization", ""),
        )
        try:
            # Send the headers now. Otherwise they are sent with the first response. If
            # that response gets stuck, gRPC tries to send the headers again with the
            # final status, and fails.
            await context.send_initial_metadata(())
            await streams.serve(call, context)
        except RegistryError as error:
            code = _CODES.get(error.status, grpc.StatusCode.UNAVAILABLE)
            if isinstance(error, TooManyWatchers):
                code = grpc.StatusCode.RESOURCE_EXHAUSTED
            context.set_code(code)
            context.set_details(error.detail)
        except grpc.aio.BaseError:
            pass  # The client has gone.
        except Exception:
            log.exception("An xDS stream failed", remote=call.caller.address)
            context.set_code(grpc.StatusCode.INTERNAL)
            context.set_details("the registry failed; its log says why")


def _caller(context: Any) -> ConnectionPeer:
    """Parse gRPC's peer, such as ``ipv4:10.0.0.1:4711`` or ``ipv6:%5B::1%5D:4711``."""
    host = unquote(context.peer()).partition(":")[2].rpartition(":")[0]
    known = context.auth_context()
    names = [*known.get("peer_dns", ()), *known.get("peer_uri", ())]
    return ConnectionPeer(
        canonical_host(host), names=[name.decode(errors="replace") for name in names]
    )


def _tls(certificates: Certificates) -> Any:
    """Return the TLS credentials, which pick up renewed certificates.

    Unlike the HTTP port, gRPC cannot make client certificates optional.
    """
    in_use = certificates.pem

    def renewed() -> Any:
        # gRPC calls this for each new connection, in a thread of its own.
        nonlocal in_use
        former, in_use = in_use, certificates.pem
        return None if in_use is former else _configuration(in_use)

    return grpc.dynamic_ssl_server_credentials(
        _configuration(in_use),
        renewed,
        require_client_authentication=in_use.client_ca is not None,
    )


def _configuration(pem: Pem) -> Any:
    return grpc.ssl_server_certificate_configuration(
        [(pem.key, pem.certificate)], root_certificates=pem.client_ca
    )
