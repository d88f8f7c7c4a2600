"""The answer to ``GET /services/NAME/traffic``, as far as the command reads it.

Verdicts and phases are texts, as a later replica may know more of them.
"""

from msgspec import Struct

from registry.commands.look.outages import Traffic

GOOD, WORSE, TOO_FEW_CALLS = "good", "worse", "too_few_calls"
RUNNING, PROMOTED, ROLLED_BACK = "running", "promoted", "rolled_back"


class Version(Struct, frozen=True):
    """One version. ``traffic`` is None if the last minute has no call."""

    version: str
    listed: int = 0
    instances: int = 0
    share_pct: float = 0.0
    traffic: Traffic | None = None
    calls: int = 0
    errors: int = 0
    p95_ms: float | None = None
    verdict: str = TOO_FEW_CALLS
    reason: str = ""
    has_only_matched_calls: bool = False


class Instance(Struct, frozen=True):
    """The calls of one instance in the last minute."""

    address: str
    version: str
    calls: int
    errors: int
    traffic: Traffic


class Canary(Struct, frozen=True):
    """The present or last release. ``since`` is None for a split written by hand."""

    version: str
    phase: str
    pct: float
    since: str | None = None
    step_age_seconds: float | None = None

    @property
    def step(self) -> tuple[object, ...]:
        """What differs after each step, and stays if the leader adapts the split."""
        return self.version, self.phase, self.pct, self.since


class Caller(Struct, frozen=True):
    """A caller that ignores policies."""

    name: str
    protocol: str
    # It fetches all services, and so may never call this one.
    fetches_everything: bool = False


class ServiceTraffic(Struct, frozen=True):
    """The versions of a service, and its release."""

    service_name: str
    versions: tuple[Version, ...]
    policy_etag: str
    canary: Canary | None = None
    instances: tuple[Instance, ...] = ()
    versions_left_out: int = 0
    instances_left_out: int = 0
    callers_without_policies: tuple[Caller, ...] = ()
    callers_without_policies_count: int = 0

    def of(self, version: str) -> Version:
        """Return a version; an unknown one has no instances and no calls."""
        found = (one for one in self.versions if one.version == version)
        return next(found, Version(version))

    @property
    def retired(self) -> list[Version]:
        """The versions that are listed, and get no calls."""
        return [one for one in self.versions if one.listed and not one.share_pct]

    @property
    def calls(self) -> int:
        """The calls behind all verdicts."""
        return sum(one.calls for one in self.versions)
