"""Which instances a rollback unlists, found by comparing each with all the others."""

from msgspec.structs import replace

from registry.model import Instance, Status
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.subsets import is_in
from registry.state.catalog.records import instance_key

CAUSE = "its version is rolled back and unlisted"


class NaiveUnlisting:
    """``every`` has the instances of a service as they would be without unlisting."""

    def __init__(
        self, versions: tuple[str, ...], policy: Policy, every: list[Instance]
    ) -> None:
        self._versions, self._policy = versions, policy
        usable = [i for i in every if i.status is Status.HEALTHY and not _is_forced(i)]
        usable.sort(
            key=lambda i: (i.is_ejected, not i.is_elected, instance_key(i.registration))
        )
        self._usable = [
            i.registration
            for i in usable
            if i.registration.version in versions or not i.is_ejected
        ]

    def shown(self, one: Instance) -> Instance:
        if one.registration.version not in self._versions or one.is_elected:
            return one
        if one.status is not Status.HEALTHY or _is_forced(one):
            return one
        own = one.registration
        pools = [self._usable]
        if self._policy.balancing.zone == "require" and own.zone:
            pools.append([r for r in self._usable if r.zone == own.zone])
        for pool in pools:
            for members, spares_all in self._roles(own, pool):
                is_first = not members or instance_key(members[0]) == instance_key(own)
                is_needed = all(r.version in self._versions for r in members)
                if is_needed and (spares_all or is_first):
                    return one
        return replace(one, status=Status.DRAINING, cause=CAUSE)

    def _roles(self, own, pool):
        yield pool, True
        for tag in own.tags:
            yield [r for r in pool if tag in r.tags], False
        for route in self._policy.routes:
            subsets = [share.subset for share in route.split] or [route.subset]
            subsets = subsets if route.match else subsets[:-1]
            if any(is_in(own, s) for s in subsets):
                members = [r for r in pool if any(is_in(r, s) for s in subsets)]
                yield members, not route.match


def _is_forced(one: Instance) -> bool:
    return one.breaker is not None and one.breaker.state == "forced_open"
