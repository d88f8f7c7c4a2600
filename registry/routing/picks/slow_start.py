"""Records when each instance became available, which is when its slow start begins.

An instance becomes available when it registers, becomes healthy, or its breaker closes.
The recorded time is when this replica applied that change, by its own clock. That time
is unknown for an instance that was available before the replica started, or that was
loaded from a snapshot. Such an instance gets no slow start.
"""

from registry.model import ServiceName, Status
from registry.replication.context import ReplicaContext
from registry.state.catalog.commands import Key
from registry.state.catalog.machine import Listener
from registry.state.catalog.records import key_of

# The longest slow start that a policy can set. Start times older than this are dropped.
MAX_S = 3_600.0
# Expired start times are cleaned up after every CLEAN_EACH new entries.
CLEAN_EACH = 1_000


class SlowStart(Listener):
    """Records when instances became available, in services that use slow start.

    Invariant: all instances in ``_since`` are in ``_available``.
    """

    def __init__(self, context: ReplicaContext) -> None:
        self._context = context
        self._catalog = context.catalog
        # The available instances of each service that has a slow start.
        self._available: dict[ServiceName, set[Key]] = {}
        self._since: dict[Key, float] = {}
        self._clean_at = CLEAN_EACH
        self.restored()
        context.listen(self)

    def restored(self) -> None:
        """Start over from a restored snapshot, whose instances get no slow start."""
        self._since.clear()
        self._available.clear()
        for name in self._catalog.policies.names():
            self.policy_changed(name)

    def since_s(self, key: Key) -> float | None:
        """Return when an instance became available; None if long ago, or not known."""
        return self._since.get(key)

    def policy_changed(self, name: ServiceName) -> None:
        """Begin or stop tracking a service when its policy turns slow start on or off.

        Instances that are already available when tracking begins get no slow start.
        """
        if self._catalog.policies.in_force(name).balancing.slow_start_ms <= 0:
            for key in self._available.pop(name, ()):
                self._since.pop(key, None)
        elif name not in self._available:
            self._available[name] = self._listed(name)

    def changed(self, keys: list[Key]) -> None:
        """Record the current time for each instance that has become available."""
        if not self._available:
            return  # The usual case. This runs for each registration.
        is_new: bool | None = None
        for key in keys:
            available = self._available.get(key[0])
            if available is None:
                continue
            if not self._is_available(key):
                available.discard(key)
                self._since.pop(key, None)
            elif key not in available:
                available.add(key)
                if (
                    is_new is None
                ):  # A replica that is replaying old log entries begins no slow start.
                    is_new = self._context.view().caught_up
                if is_new:
                    self._since[key] = self._context.clock.now_s()
        if len(self._since) > self._clean_at:
            self._drop_old(self._context.clock.now_s() - MAX_S)

    def _listed(self, name: ServiceName) -> set[Key]:
        view = self._catalog.service(name)
        instances = () if view is None else view.instances
        keys = [key_of(instance.registration) for instance in instances]
        return set(filter(self._is_available, keys))

    def _is_available(self, key: Key) -> bool:
        instance = self._catalog.shown(key)
        return (
            instance is not None
            and instance.status is Status.HEALTHY
            and not instance.is_ejected
        )

    def _drop_old(self, before_s: float) -> None:
        self._since = {k: at_s for k, at_s in self._since.items() if at_s > before_s}
        self._clean_at = len(self._since) + CLEAN_EACH
