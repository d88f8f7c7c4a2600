"""Which instances a rollback unlists, found by comparing each with all the others."""

from msgspec.structs import replace

from registry.catalog.policies.policy import Policy
from registry.catalog.policies.subsets import is_in
from registry.model import Instance, Status

CAUSE = "its version is rolled back and unlisted"


class NaiveUnlisting:
    """``every`` has the instances of a service as they would be without unlisting."""

    def __init__(
        self, versions: tuple[str, ...], policy: Policy, every: list[Instance]
    ) -> None:
        self._versions, self._policy = versions, policy
        fit = [i for i in every if i.status is Status.HEALTHY and not i.is_cut_off]
        self._others = [
            i.registration for i in fit if i.registration.version not in versions
        ]

    def shown(self, one: Instance) -> Instance:
        if one.registration.version not in self._versions or one.is_elected:
            return one
        is_forced = one.breaker and one.breaker.state == "forced_open"
        if one.status is not Status.HEALTHY or is_forced or self._is_needed(one):
            return one
        return replace(one, status=Status.DRAINING, cause=CAUSE)

    def _is_needed(self, instance: Instance) -> bool:
        own, others = instance.registration, self._others
        if self._policy.balancing.zone == "require" and own.zone:
            others = [one for one in others if one.zone == own.zone]
        for route in self._policy.routes:
            subsets = [share.subset for share in route.split] or [route.subset]
            subsets = subsets if route.match else subsets[:-1]
            if any(is_in(own, s) for s in subsets) and not any(
                is_in(one, s) for one in others for s in subsets
            ):
                return True
        return not others or any(all(t not in o.tags for o in others) for t in own.tags)
