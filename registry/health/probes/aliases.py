"""Chooses the host name that an HTTP check sends: its alias, or its address.

Consul's agent runs beside the service, so check URLs that were written for Consul say
localhost. We keep that name as the check's *alias*, since many servers accept only that
name. Other servers accept only their address. So a probe that fails under one name is
made again under the other, within the same timeout.

The alias is tried first. But a request that is not safe to repeat tries the address
first, because it may get no second try, and an alias must not break a check that passes
by address.
"""

from registry.health.probes.causes import ProbeFailure, failure_in
from registry.ports import ProbeResult, ProbeTarget
from registry.support.bounded_map import BoundedMap

# A probe tries two host names, one after the other. If a server accepts only the
# second, we remember that for this long, and try that name first. This avoids requests
# that do harm: Django, for example, mails its administrators about each request with a
# wrong Host.
REMEMBERED_S = 600.0
MAX_REMEMBERED = 10_000

# The HTTP statuses that servers return if they do not accept the name in the Host
# header. The server has then not acted on the request.
_REFUSALS = frozenset({400, 403, 404, 421})
_OF_TLS = (ProbeFailure.CERTIFICATE, ProbeFailure.HANDSHAKE)
_NOT_CONNECTED = (ProbeFailure.REFUSED, ProbeFailure.UNREACHABLE)


class Aliases:
    """Decides which of a check's two host names to try first.

    If a check passes only under the name that is normally tried second, this class
    reverses the order for a while.
    """

    def __init__(self) -> None:
        # Maps each remembered check to a deadline. Until then, the check tries its two
        # host names in reverse order. The oldest entry comes first.
        self._until_s = BoundedMap[tuple[str, int, str], float](MAX_REMEMBERED)

    def in_order(self, target: ProbeTarget, now_s: float) -> tuple[str, ...]:
        """Return the host names to try, in order. "" means the instance's address."""
        if target.check is None or not (alias := target.check.alias):
            return ("",)
        usual = (alias, "") if target.may_be_repeated else ("", alias)
        return usual[::-1] if now_s < self._until_s.get(_key(target), now_s) else usual

    def note_pass(self, target: ProbeTarget, alias: str, now_s: float) -> None:
        """Note that the probe passed with ``alias`` after the other name had failed."""
        self._until_s.pop(_key(target), None)
        if bool(alias) != target.may_be_repeated:
            self._until_s.put(_key(target), now_s + REMEMBERED_S)


def may_try_again(
    target: ProbeTarget, first: ProbeResult, was_redirected: bool
) -> bool:
    """True if a failed probe should be retried under the other host name.

    There must be a chance of passing under the other name, and no risk that the request
    takes effect twice.
    """
    if first.passed or first.is_inconclusive:
        return False
    if (failure := failure_in(first.cause)) in _NOT_CONNECTED:
        return False
    if target.may_be_repeated:
        return True
    is_refused = first.wrong_status in _REFUSALS or failure in _OF_TLS
    return is_refused and not was_redirected


def better(first: ProbeResult, second: ProbeResult) -> ProbeResult:
    """Choose which result to report, after probing under both host names.

    One of the probes may have failed just because the server does not accept that name
    in the Host header. Such a failure says little about the instance, so this function
    prefers the result that is less likely to be one.
    """
    if second.passed or second.wrong_status >= 500 > first.wrong_status:
        return second
    is_only_refused = (
        first.wrong_status in _REFUSALS and second.wrong_status not in _REFUSALS
    )
    return second if is_only_refused else first


def _key(target: ProbeTarget) -> tuple[str, int, str]:
    return target.host, target.port, target.path
