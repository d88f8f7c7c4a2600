"""An instance with a check, as the leader follows it."""

from registry.catalog.commands import Key
from registry.catalog.records import Lease
from registry.health.plan import Plan
from registry.health.thresholds import Judgement
from registry.model import Finding, ServiceId


class CheckedInstance:
    """Belongs to the instance's newest registration; the next one gets a new object."""

    __slots__ = (
        "fails_here",
        "failure",
        "findings",
        "generation",
        "has_passed_since",
        "judgement",
        "key",
        "plan",
        "renew_after_s",
        "service_id",
        "unhealthy_cause",
    )

    def __init__(
        self, key: Key, lease: Lease, plan: Plan, judgement: Judgement
    ) -> None:
        self.key = key
        self.service_id: ServiceId = lease.registration.service_id
        self.generation = lease.registration.generation
        self.plan = plan
        self.judgement = judgement
        # How the last probe failed that led to a question to the other replicas.
        self.failure = ""
        # False if the registry itself kept that probe from an answer. Then only the
        # votes of the other replicas count.
        self.fails_here = True
        # What the last probe found of its named checks.
        self.findings: tuple[Finding, ...] = ()
        # The cause to store if the instance turns unhealthy.
        self.unhealthy_cause = ""
        # From then on, the next proof of life is put into the log.
        self.renew_after_s = 0.0
        # True if there was a proof of life after the last one in the log.
        self.has_passed_since = False

    def is_of(self, lease: Lease) -> bool:
        """Tell if this belongs to that registration."""
        registration = lease.registration
        return (
            registration.generation == self.generation
            and registration.service_id == self.service_id
        )
