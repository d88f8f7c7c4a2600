"""Runs probes of every kind, and turns each failure into a short cause.

A replica has one prober, which keeps connections and resolved names.
"""

import asyncio
import ssl
from collections.abc import Sequence
from contextlib import suppress

from registry.health.deadlines import Deadline, Deadlines
from registry.health.networks import NetworkRules, parse_network
from registry.health.probes import PROBES
from registry.health.probes.causes import (
    NAME_SERVER_SILENT,
    NOT_HERE,
    denied,
    failed,
    failure_of,
    timed_out,
)
from registry.health.probes.grpc import GrpcProbe
from registry.health.probes.kept_connections import KeptConnections
from registry.health.probes.kind import Tools
from registry.health.probes.resolver import Resolver
from registry.health.probes.tls import unverified
from registry.health.probes.trials import Trials
from registry.ports import ProbeResult, ProbeTarget
from registry.support.outbound import client_tls
from registry.support.parsing.pem_files import CERTIFICATE, require_pem

# The most connections that are kept open between checks.
MAX_KEPT = 2000
# How long an idle connection is kept: longer than most check intervals.
KEPT_S = 90.0
# The resident memory of a kept TLS connection.
KEPT_TLS_BYTES = 50_000


def available(kind: str) -> bool:
    """True if this kind is known and its library is installed."""
    line = PROBES.get(kind)
    return line is not None and line.is_available


def tls_context(*, verify: bool, ca_file: str) -> ssl.SSLContext:
    """Return the TLS settings for https targets. This takes about 10 ms.

    It raises ValueError if the CA file cannot be read.
    """
    if not verify:
        return unverified()
    try:
        if ca_file:
            require_pem(ca_file, CERTIFICATE, is_bundle=True)
        return client_tls.verifying(ca_file)
    except (OSError, ssl.SSLError) as error:
        reason = getattr(error, "reason", None) or error.strerror or "unusable"
        raise ValueError(f"health_check.tls_ca_file: {ca_file}: {reason}") from None
    except ValueError as error:
        raise ValueError(f"health_check.tls_ca_file: {ca_file} {error}") from None


class TableProber:
    """A ``Prober`` for the kinds in ``PROBES``. Create it in a running event loop."""

    def __init__(
        self,
        rules: NetworkRules,
        *,
        tls: ssl.SSLContext,
        keep_s: float = KEPT_S,
        max_kept: int = MAX_KEPT,
        max_open: int = 2 * MAX_KEPT,
        nameservers: Sequence[str] = (),
        keep_body_from: Sequence[str] = (),
    ) -> None:
        """Set up the prober.

        Running probes and kept connections share one limit, ``max_open``. If a new
        probe would exceed it, kept connections are closed to make room.
        """
        self._max_kept, self._spare_files = max_kept, max_open
        self._rules = rules
        self._deadlines = Deadlines()
        self.resolver = Resolver(rules, nameservers=nameservers)
        networks = tuple(map(parse_network, keep_body_from))
        self.kept = KeptConnections(max_kept=max_kept, idle_s=keep_s)
        self.trials = Trials(self.kept, max_running=max(1, max_kept // 8))
        self._tools = tools = Tools(
            self.resolver, tls, self.kept, self.trials, networks
        )
        self._probes = {
            kind: line.make(tools) for kind, line in PROBES.items() if line.is_available
        }

    async def probe(self, target: ProbeTarget) -> ProbeResult:
        """Probe once, within the target's timeout. It never raises."""
        probe = self._probes.get(target.kind)
        if probe is None:
            return failed(NOT_HERE)
        if refusal := self._rules.literal_refusal(target.host):
            return failed(denied(refusal))
        self._spare_files -= 1
        if self._spare_files < self._max_kept:
            self.kept.shrink(self._spare_files)
        self.trials.probe_begins(port := (target.host.strip("[]"), target.port))
        deadline = Deadline(self._deadlines, target.timeout_s)
        try:
            with deadline:
                return await probe.probe(target)
        except Exception as error:
            if not deadline.has_expired:
                return failure_of(error)
            if self.resolver.holds_up(target.host):
                return failed(NAME_SERVER_SILENT)
            return timed_out(target.timeout_s)
        finally:
            self._spare_files += 1
            self.trials.probe_ends(port)

    def keep_share(self, share: float) -> None:
        """Close all kept connections, then use only ``share`` of the pool's size."""
        self.kept.keep_share(share)
        self.trials.forget()

    def trust(self, tls: ssl.SSLContext) -> None:
        """Use these TLS settings from now on. Old connections are not reused."""
        self._tools.tls = tls

    async def load_grpc(self) -> None:
        """Import the gRPC library now. If that fails, each gRPC probe reports why."""
        if isinstance(probe := self._probes.get("grpc"), GrpcProbe):
            with suppress(Exception):
                await probe.load()

    async def close(self) -> None:
        self.trials.close()
        self.kept.shrink(0)
        self.kept.keep_share(0)
        # The sockets close in the next iteration of the event loop.
        await asyncio.sleep(0)
        await self.resolver.close()
