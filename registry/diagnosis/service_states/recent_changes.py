"""Says what changed at a service just before its calls began to fail."""

from collections.abc import Iterator
from itertools import islice

from registry.model import Status, Transition
from registry.state.catalog.causes.cause_kinds import LOSSES, CauseKind, kind_of
from registry.state.catalog.outages.setbacks import began_ms
from registry.state.catalog.views import Catalog
from registry.support.wording.enumerations import listed
from registry.wire.times import time_of

# A change counts if it happened at most BEFORE_MS before the first failures, or at most
# AFTER_MS after them. The loss of an instance counts even if it was recorded up to
# NOTICED_MS after the first failures, because a loss is noticed only when the lease
# expires.
BEFORE_MS, AFTER_MS, NOTICED_MS = 600_000, 15_000, 120_000
# If a policy is set within this time after the service's first instance registered, it
# counts as initial setup, not as a change.
SET_UP_MS = 30_000
# The versions of at most MAX_COMPARED instances are compared. A message names at most
# MAX_NAMED hosts.
MAX_COMPARED, MAX_NAMED = 1_000, 3


def changes_before(catalog: Catalog, name: str, onset_ms: int) -> str:
    """Describe a service's changes around ``onset_ms``; empty if none is known."""
    times = range(onset_ms - BEFORE_MS, onset_ms + AFTER_MS)
    lines = list(catalog.history.of(name))
    first_ms, found = _first_registrations(catalog, name, lines), []
    if newest := new_version(catalog, name, onset_ms):
        at = time_of(first_ms[newest])
        found.append(f"version {newest} of {name} was first registered at {at}")
    set_up_ms = min(first_ms.values(), default=0) + SET_UP_MS
    changes = catalog.policies.changes(name)
    by_people = [c.at_ms for c in changes if c.at_ms in times and not c.is_automatic]
    if (at_ms := max(by_people, default=0)) > set_up_ms:
        found.append(f"the policy of {name} was changed at {time_of(at_ms)}")
    late = range(times.start, onset_ms + NOTICED_MS)
    lost = [one for one in lines if one.at_ms in late and _is_loss(one)]
    left = [one for one in lines if one.at_ms in times and _is_orderly_end(one)]
    found += _of_instances(lost, f"{name} lost")
    # If healthy instances remain, stopping the others was an ordinary deployment.
    if not catalog.counts(name)[1]:
        found += _of_instances(left, f"{name} stopped or drained")
    return "; ".join(found)


def new_version(catalog: Catalog, name: str, onset_ms: int) -> str:
    """Return the version that was added just before ``onset_ms``, or ''."""
    first_ms = _first_registrations(catalog, name, list(catalog.history.of(name)))
    newest = max(first_ms, key=first_ms.__getitem__, default="")
    times = range(onset_ms - BEFORE_MS, onset_ms + AFTER_MS)
    return newest if len(first_ms) > 1 and first_ms[newest] in times else ""


def _first_registrations(
    catalog: Catalog, name: str, lines: list[Transition]
) -> dict[str, int]:
    """Return when each version first registered. Ended registrations count, too."""
    first_ms: dict[str, int] = {}
    service = catalog.instances.service(name)
    present = islice(service.shown.values() if service else (), MAX_COMPARED)
    seen = [(one.registration.version, began_ms(one)) for one in present]
    seen += [
        (holder.version, min(line.at_ms, holder.registered_at_ms))
        for line in lines
        if (holder := catalog.last_holder(line.service_id))
    ]
    for version, at_ms in sorted(seen, key=lambda one: one[1]):
        first_ms.setdefault(version, at_ms)
    return first_ms


def _is_loss(line: Transition) -> bool:
    has_failed = (line.before, line.after) == (Status.HEALTHY, Status.UNHEALTHY)
    return has_failed or (not line.after and kind_of(line.cause) in LOSSES)


def _is_orderly_end(line: Transition) -> bool:
    return kind_of(line.cause) in (CauseKind.DEREGISTERED, CauseKind.DRAINED)


def _of_instances(lines: list[Transition], subject: str) -> Iterator[str]:
    if count := len({(one.host, one.port) for one in lines}):
        hosts = listed(sorted({one.host for one in lines}), MAX_NAMED)
        at = time_of(min(one.at_ms for one in lines))
        yield f"{subject} {count} instance{'s' * (count > 1)} on {hosts} at {at}"
