"""Warns before a certificate expires.

Nothing else would reveal the expiry. Connections between replicas outlive their
certificates, so a cluster works for months with expired certificates, until a replica
restarts and cannot connect.
"""

import asyncio
import time
from collections.abc import Callable, Mapping
from datetime import UTC, datetime

import structlog

from cluster.transport.lifetimes import Lifetime

# The two certificates of a replica, named by the port that each one protects.
HTTP, RAFT = "http", "raft"
# The interval between checks of the certificates. It is short, so that the warning is
# already gone when an operator has renewed a certificate and checks the result.
CHECK_EVERY_S = 2.0
SOON_S = 14 * 86_400
# A short-lived certificate counts as expiring soon when only this share of its lifetime
# is left. The usual tools renew it earlier: SPIRE when 1/2 is left, cert-manager,
# certbot and step at 1/3, Vault's agent at 1/12.
SHARE_LEFT = 1 / 15

_log = structlog.stdlib.get_logger("registry.node.certificate_expiry")


def ends_soon(lifetime: Lifetime, now_s: float) -> bool:
    """True if the certificate should have been renewed by now."""
    begins_s, ends_s, _ = lifetime
    return ends_s - now_s < min(SOON_S, (ends_s - begins_s) * SHARE_LEFT)


def _in_words(lifetime: Lifetime) -> str:
    which = f"its authority {lifetime.ends_with}" if lifetime.ends_with else "it"
    return f"{which} expires on {_day(lifetime)}"


def _day(lifetime: Lifetime) -> str:
    return datetime.fromtimestamp(lifetime.ends_s, UTC).isoformat()


class CertificateExpiry:
    """Watches the certificates that new connections use."""

    def __init__(self) -> None:
        self._in_force: dict[str, Callable[[], Lifetime | None]] = {}
        self._seen: dict[str, Lifetime] = {}
        self._ending: dict[str, Lifetime] = {}

    def follow(self, purpose: str, in_force: Callable[[], Lifetime | None]) -> None:
        """Watch one certificate; ``in_force`` returns None while none is loaded."""
        self._in_force[purpose] = in_force

    def look(self, now_s: float) -> None:
        """Check all certificates, and log one warning for each that expires soon."""
        found = {purpose: look() for purpose, look in self._in_force.items()}
        self._seen = {p: lifetime for p, lifetime in found.items() if lifetime}
        former = self._ending
        self._ending = {p: v for p, v in self._seen.items() if ends_soon(v, now_s)}
        for purpose, lifetime in self._ending.items():
            if former.get(purpose) != lifetime:
                _log.warning(
                    "Certificate must be renewed",
                    purpose=purpose,
                    ends=_day(lifetime),
                    authority=lifetime.ends_with,
                    hint="docs/operations/security.md#renew-the-certificates",
                )

    async def run(self) -> None:
        """Check the certificates' expiry periodically, until cancelled."""
        while True:
            self.look(time.time())
            await asyncio.sleep(CHECK_EVERY_S)

    def problems(self) -> dict[str, str]:
        """Describe each expiring or expired certificate, by problem code."""
        return {
            f"{purpose}_certificate_ends": _in_words(lifetime)
            for purpose, lifetime in self._ending.items()
        }

    def families(self) -> Mapping[str, Mapping[str, float]]:
        """Return the metrics, with one value for each certificate (HTTP or Raft)."""
        return {
            "registry_certificate_ends_timestamp_seconds": {
                purpose: one.ends_s for purpose, one in self._seen.items()
            },
            "registry_certificate_ends_soon": {
                purpose: purpose in self._ending for purpose in self._seen
            },
        }
