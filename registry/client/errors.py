"""The errors of the client library, and whether the same call may be repeated.

    RegistryError
    +- Refused                 no      nothing was done; ``code`` says why
    |  +- InvalidRequest       no      a field is wrong; ``field`` names it
    |  +- UnknownService       no      no service was ever registered under this name
    |  +- UnknownServiceId     no      register again
    |  +- ServiceIdTaken       no      the id belongs to a service of another name
    |  +- CatalogFull          yes     a limit of the registry is reached
    |  +- NoInstance           yes     no instance can take a call now
    |  +- LockHeld             yes     the lock was not free within ``wait_s``
    +- LockLost                no      the lock has ended; the work was interrupted
    +- Unavailable             yes     no replica could answer in time
    +- ClientClosed            no      the client is closed, or used in another loop

The middle column is ``retry_safe``: yes means that repeating the call is harmless and
may help. A write that ends with ``Unavailable`` may have taken effect. All writes of
this library have the same effect however often they are sent, with one exception: a
repeated report of a call would count twice, unless it has the id of a tracked pick. If
a report without that id may have arrived, its error has ``retry_safe = False``.
"""

from urllib.parse import urlsplit

import msgspec

from registry.client.decoding import UNREADABLE, decode
from registry.support.wording.redaction import redact


class RegistryError(Exception):
    """The base class of all errors of this library."""

    retry_safe = False

    def __init__(self, *texts: str) -> None:
        super().__init__(*map(_safe, texts))


def _safe(text: object) -> object:
    """Hide secrets, because errors end up in logs and may quote a program's input."""
    return redact(text) if isinstance(text, str) else text


class Refused(RegistryError):
    """The registry refused the request, and nothing was done.

    ``code`` is stable, so programs can compare it. The message is for people.
    """

    def __init__(
        self, detail: str, *, code: str = "", status: int = 0, field: str = ""
    ) -> None:
        super().__init__(f"{detail} ({code})" if code else detail)
        self.detail = detail
        self.code = code
        self.status = status
        self.field = field


class InvalidRequest(Refused):
    """The request has an invalid field; ``field`` names it."""

    @classmethod
    def of(cls, field: str, detail: str) -> InvalidRequest:
        """Build the error that the registry would send, for a client-side check."""
        return cls(detail, code="invalid_field", status=400, field=field)


class UnknownService(Refused):
    """The registry knows no service of this name."""


class UnknownServiceId(Refused):
    """There is no registration with this id, or it has ended."""


class ServiceIdTaken(Refused):
    """The service id is already registered for another service."""


class CatalogFull(Refused):
    """A limit of the registry is reached."""

    retry_safe = True


class NoInstance(Refused):
    """The service is known, but no instance can take a call now."""

    retry_safe = True


class LockHeld(Refused):
    """The lock was not granted in time. ``code`` and the message say why."""

    retry_safe = True


class LockLost(RegistryError):
    """The lock is no longer held, so the work that it protects must stop."""


class Unavailable(RegistryError):
    """No replica responded in time. The message gives a reason for each replica."""

    retry_safe = True

    def __init__(self, detail: str, *, retry_safe: bool = True) -> None:
        super().__init__(detail)
        self.retry_safe = retry_safe


class ClientClosed(RegistryError):
    """The client or registration has ended, or belongs to another loop or process."""


class Problem(msgspec.Struct, frozen=True):
    """The fields of a problem document (RFC 9457) that the library uses."""

    code: str = ""
    title: str = ""
    detail: str = ""
    field: str = ""


_BY_CODE: dict[str, type[Refused]] = {
    "unknown_service": UnknownService,
    "unknown_service_id": UnknownServiceId,
    "service_id_taken": ServiceIdTaken,
    "no_available_instance": NoInstance,
    "lock_held": LockHeld,
    "lock_delayed": LockHeld,
    "not_listed": LockHeld,
}
_FULL = 507
_NO_SUCH_ROUTE = ("not_found", "method_not_allowed")


def problem_of(body: bytes) -> Problem:
    """Parse an error response; return an empty Problem for any other format.

    >>> problem_of(b'{"code": "no_leader", "detail": "there is no leader"}').code
    'no_leader'
    >>> problem_of(b"<html>Bad Gateway</html>").code
    ''
    """
    try:
        return decode(body, Problem)
    except UNREADABLE:
        return Problem()


def refusal(status: int, body: bytes, url: str = "") -> Refused:
    """Return the exception for a refusal by the replica at ``url``.

    >>> error = refusal(404, b'{"code": "unknown_service_id", "detail": "no such id"}')
    >>> error, error.retry_safe
    (UnknownServiceId('no such id (unknown_service_id)'), False)
    """
    problem = problem_of(body)
    by_status = InvalidRequest if 400 <= status < 500 else Refused
    kind = _BY_CODE.get(problem.code, CatalogFull if status == _FULL else by_status)
    detail = problem.detail or problem.title
    if not problem.code:
        said = f": {detail}" if detail else ""
        detail = f"{url} answered {status}{said}; is a service registry there?".strip()
    elif problem.code in _NO_SUCH_ROUTE and urlsplit(url).path:
        detail = f"{detail}. Check the path in the registry's address, {url}"
    return kind(detail, code=problem.code, status=status, field=problem.field)
