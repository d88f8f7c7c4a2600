"""The values that apply if a policy sets no strategy or no breaker mode.

These defaults come from a replica's settings. The replica sends them to callers in a
header, not inside the policy, because they also apply to services that have no policy.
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
        """Parse the value of the ``X-Registry-Defaults`` header.

        Replicas before 0.6.0 send neither this header nor a policy's breaker ``mode``.
        The caller then cannot know whether the mode forbids ejections. So without the
        header, breakers are disabled, and the caller does not eject any instance by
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
