"""grpc: asks `grpc.health.v1.Health/Check` for a service. SERVING passes.

The gRPC library (the extra [grpc]) is imported with the first probe. We first resolve
the host, apply the network rules, and connect to it ourselves. The library then gets
that one address. So its own resolver, proxies and retries are not used, and its vague
"unavailable" can only mean that the target is not a gRPC server. Each probe has its own
channel.

With TLS, our own first connection makes a handshake, with the same settings and error
texts as other checks. The library is then told to trust exactly the certificate that
the server presented. The library cannot skip verification. So if a check asks to skip
verification, the certificate's issuer does not matter, but the certificate must still
have the right name and dates.
"""

import asyncio
import importlib
import re
import ssl
from typing import Any

from registry.health.probes import tls
from registry.health.probes.causes import (
    HANDSHAKE_FAILED,
    RESET,
    connect_failed,
    failed,
    timed_out,
)
from registry.health.probes.kind import Tools
from registry.health.probes.tcp import reach
from registry.ports import ProbeResult, ProbeTarget

METHOD = "/grpc.health.v1.Health/Check"
MAX_MESSAGE_BYTES = 64 * 1024
CANNOT_SKIP = "gRPC cannot skip verifying the name and the dates of a certificate"
_OPTIONS = (
    ("grpc.enable_http_proxy", 0),
    ("grpc.enable_retries", 0),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.max_receive_message_length", MAX_MESSAGE_BYTES),
)
_REFUSED_CERTIFICATE = re.compile("certificate|verification")
_WORDS = {
    "UNIMPLEMENTED": "no grpc.health.v1 service",
    "NOT_FOUND": "unknown to grpc.health.v1",
    "UNAVAILABLE": "not gRPC, or closed",
    "RESOURCE_EXHAUSTED": "answer too large, or exhausted",
}


class GrpcProbe:
    """Probes a gRPC server. The target's path is the name of the gRPC service."""

    def __init__(self, tools: Tools) -> None:
        self._tools = tools
        self._imported = asyncio.Lock()
        self._grpc: Any = None
        self._messages: Any = None

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        await self.load()
        try:
            address, certificate = await reach(target, self._tools)
        except OSError as error:
            return connect_failed(error)
        name = tls.server_name(target)
        authority = target.host.strip("[]") if certificate is None else name
        if ":" in authority:
            authority = f"[{authority}]"
        # Give gRPC's connection attempt the same timeout as the probe. gRPC takes that
        # timeout from its reconnect backoff options. With their defaults, a hanging
        # attempt would outlive the probe by 20 s.
        limit_ms = max(1, int(target.timeout_s * 1000))
        options = (
            *_OPTIONS,
            ("grpc.default_authority", f"{authority}:{target.port}"),
            ("grpc.initial_reconnect_backoff_ms", limit_ms),
            ("grpc.min_reconnect_backoff_ms", limit_ms),
        )
        async with self._channel(
            _grpc_target(address, target.port), options, certificate
        ) as channel:
            check = channel.unary_unary(
                METHOD,
                request_serializer=self._messages.HealthCheckRequest.SerializeToString,
                response_deserializer=self._messages.HealthCheckResponse.FromString,
            )
            request = self._messages.HealthCheckRequest(service=target.path)
            try:
                answer = await check(request, timeout=target.timeout_s)
            except self._grpc.aio.AioRpcError as error:
                return self._failure(error, target)
        statuses = self._messages.HealthCheckResponse.ServingStatus
        status = statuses.Name(answer.status) if answer.status in (0, 1, 2, 3) else "?"
        if answer.status == statuses.SERVING:
            return ProbeResult(passed=True, cause=status)
        return failed(status)

    async def load(self) -> None:
        """Import the library once, in a thread."""
        async with self._imported:
            if self._grpc is None:
                load = importlib.import_module
                self._messages = await asyncio.to_thread(
                    load, "grpc_health.v1.health_pb2"
                )
                self._grpc = await asyncio.to_thread(load, "grpc")
                await asyncio.to_thread(load, "grpc.aio")

    def _channel(self, place: str, options: object, certificate: bytes | None) -> Any:
        if certificate is None:
            return self._grpc.aio.insecure_channel(place, options=options)
        trusted = ssl.DER_cert_to_PEM_cert(certificate).encode()
        credentials = self._grpc.ssl_channel_credentials(trusted)
        return self._grpc.aio.secure_channel(place, credentials, options=options)

    def _failure(self, error: Any, target: ProbeTarget) -> ProbeResult:
        code, details = error.code().name, (error.details() or "").lower()
        if code == "DEADLINE_EXCEEDED":
            return timed_out(target.timeout_s)
        if code == "UNAVAILABLE" and "reset" in details:
            return failed(RESET)
        is_refused = code == "UNAVAILABLE" and _REFUSED_CERTIFICATE.search(details)
        if is_refused and tls.uses_tls(target):
            is_skipped = tls.context_for(target, self._tools.tls) is tls.unverified()
            return failed(CANNOT_SKIP if is_skipped else HANDSHAKE_FAILED)
        return failed(_WORDS.get(code, code))


def _grpc_target(address: str, port: int) -> str:
    if ":" in address:
        return f"ipv6:%5B{address.replace('%', '%25')}%5D:{port}"
    return f"ipv4:{address}:{port}"
