"""What the result of a call means, for replicas and for the library.

| meaning | for breakers | when versions are compared |
| --- | --- | --- |
| ok | a success | good |
| failed | a failure | bad |
| client_error | a success | bad |
| rejected | nothing | bad, as a client error |
| given_up | a failure if it has hung; see ``hung_calls`` | bad |
| ignored | nothing | nothing |

For error ratios and alerts, only "failed" is an error.
"""

from functools import lru_cache

from registry.selection.balancing.policy import Meaning as Meaning
from registry.selection.routes import points_of
from registry.state.catalog.commands import Counts
from registry.state.catalog.policies.policy import BreakerSettings

PASSED = ("ok", "client_error")

FIRST_ERROR_STATUS, TOO_MANY_REQUESTS = 400, 429
# A call that is cancelled sooner than this says nothing about its instance.
GIVEN_UP_MS = 50.0
# When versions are compared, routing keys and instances are each hashed into this many
# groups.
GROUPS = 32
# The counts that one call adds to a breaker's window.
OK, SLOW, ERROR = Counts(ok=1), Counts(ok=1, slow=1), Counts(errors=1, trailing=1)

_point_of = points_of("", b"key group")


def meaning_of(
    outcome: str, status: int, waited_ms: float, settings: BreakerSettings
) -> Meaning:
    """Classify a call's result according to its service's policy.

    ``status`` is 0 if the call got no status code.
    """
    if outcome == "rejected":
        is_ignored = _is_listed(status or TOO_MANY_REQUESTS, settings.ignore_statuses)
        return "ignored" if is_ignored else "rejected"
    if outcome == "cancelled":
        return "given_up" if waited_ms >= GIVEN_UP_MS and not status else "ignored"
    if outcome not in ("success", "error"):
        # Ignore an unknown outcome, which may come from a newer version of the
        # registry.
        is_known = outcome in ("timeout", "reset", "connect_error")
        return "failed" if is_known else "ignored"
    if status:
        if _is_listed(status, settings.ignore_statuses):
            return "ignored"
        if _is_listed(status, settings.error_statuses):
            return "failed"
        if status == TOO_MANY_REQUESTS:
            return "rejected"
    if outcome == "error":
        return "failed"
    return "client_error" if status >= FIRST_ERROR_STATUS else "ok"


def for_balancers(meaning: Meaning, status: int) -> Meaning:
    """Return a call's meaning for load balancers.

    If the policy ignores an error status, load balancers count it as a client error.
    """
    is_refusal = meaning == "ignored" and status >= FIRST_ERROR_STATUS
    return "client_error" if is_refusal else meaning


def key_hash_of(key: object) -> int:
    """Hash a routing key into a group from 1 to GROUPS; return 0 if there is no key.

    The group is independent of which share of a traffic split the key goes to.
    """
    return 1 + int(_point_of(str(key)) * GROUPS / 100) if key else 0


@lru_cache(maxsize=4_096)
def _is_listed(status: int, patterns: tuple[str, ...]) -> bool:
    """Return whether a status matches a pattern such as ``503`` or ``5xx``."""
    text = str(status)
    return any(p in (text, f"{text[0]}xx") for p in patterns)
