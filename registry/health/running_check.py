"""An instance with a check, as the leader follows it."""

from dataclasses import dataclass

from registry.catalog.commands import Key
from registry.catalog.records import Lease
from registry.health.plan import Plan
from registry.health.thresholds import Judgement
from registry.model import Finding, ServiceId


@dataclass(slots=True, eq=False)
class CheckedInstance:
    """Belongs to the instance's newest registration; the next one gets a new object."""

    key: Key
    service_id: ServiceId
    generation: int
    plan: Plan
    judgement: Judgement
    # The cause of the last failed probe that led to a question to the other replicas.
    failure: str = ""
    # False if the registry itself kept that probe from an answer. Then only the votes
    # of the other replicas count.
    fails_here: bool = True
    # What the last probe found of the instance's named checks.
    findings: tuple[Finding, ...] = ()
    # The cause to store if the instance turns unhealthy.
    unhealthy_cause: str = ""
    # From this time on, the next proof of life is put into the log.
    renew_after_s: float = 0.0
    # True if there was a proof of life after the last one in the log.
    has_passed_since: bool = False

    def is_of(self, lease: Lease) -> bool:
        """Tell if this object belongs to the registration of a lease."""
        registration = lease.registration
        return (
            registration.generation == self.generation
            and registration.service_id == self.service_id
        )
