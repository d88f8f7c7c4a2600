"""The defaults, from a replica's settings, for fields that a policy leaves unset.

Callers get these defaults in a header, as they also apply to services without a policy.
"""

from typing import NamedTuple, Self

from msgspec.structs import replace

from registry.state.catalog.policies.policy import BreakerMode, Policy

DEFAULTS_HEADER = "X-Registry-Defaults"


class Defaults(NamedTuple):
    """The values for ``balancing.policy`` and ``breaker.mode``."""

    strategy: str = "round_robin"
    mode: BreakerMode = BreakerMode.ENFORCE

    @classmethod
    def of(cls, strategy: str, *, has_breakers: bool) -> Self:
        """Return the defaults for a replica's settings."""
        mode = BreakerMode.ENFORCE if has_breakers else BreakerMode.DISABLED
        return cls(strategy, mode)

    @classmethod
    def parse(cls, header: str) -> Self:
        """Read the header, which replicas before 0.6.0 do not send.

        Those replicas do not send a policy's ``mode`` either. That unknown mode may
        forbid ejections, so without the header a caller does not eject any instance by
        itself.
        """
        fields = dict(part.strip().partition("=")[::2] for part in header.split(","))
        strategy = fields.get("strategy", USUAL.strategy)
        return cls.of(strategy, has_breakers=fields.get("mode") == BreakerMode.ENFORCE)

    def header(self) -> dict[str, str]:
        """Return the header as a dict of its name and value."""
        return {DEFAULTS_HEADER: f"strategy={self.strategy}, mode={self.mode}"}

    def fill(self, policy: Policy) -> Policy:
        """Return the policy, with defaults for a missing strategy or mode."""
        balancing, breaker = policy.balancing, policy.breaker
        return replace(
            policy,
            balancing=replace(balancing, policy=balancing.policy or self.strategy),
            breaker=replace(breaker, mode=breaker.mode or self.mode),
        )


USUAL = Defaults()
