"""Why a probe failed, in a few words that are the same on every platform.

These texts become part of an instance's cause (`check_failed: connect refused (3 of
3)`), so they are short, printable, and never contain what the target has sent.
"""

import errno
import re
from enum import Enum

from msgspec.structs import replace

from registry.ports import ProbeResult
from registry.support.wording.visible import visible

REFUSED = "connect refused"
NO_ROUTE = "no route to host"
RESET = "connection reset"
CLOSED_UNANSWERED = "closed without an answer"
NOT_HTTP = "not HTTP"
NO_ANSWER = "no answer to connect"
NAME_NOT_FOUND = "name not found"
NAME_SERVER_SILENT = "name server does not answer"
NO_DESCRIPTOR = "no descriptor left in the registry"
NO_MEMORY = "no memory left in the registry"
NO_PORT = "no local port left in the registry"
NOT_HERE = "this kind cannot be checked here: install the extra [grpc], and restart"
ONLY_READS_AT_LOOPBACK = "a check from elsewhere sends only GET or HEAD to loopback"
HANDSHAKE_FAILED = "TLS handshake failed"
TLS_ERROR = "TLS error after the handshake"
REDIRECTED = "redirected to"
MAX_CAUSE_CHARS = 120

_BY_ERRNO = {
    errno.ECONNREFUSED: REFUSED,
    errno.ECONNRESET: RESET,
    errno.ECONNABORTED: RESET,
    errno.EPIPE: RESET,
    errno.EHOSTUNREACH: NO_ROUTE,
    errno.ENETUNREACH: NO_ROUTE,
    errno.EHOSTDOWN: NO_ROUTE,
    errno.ENETDOWN: NO_ROUTE,
    errno.EADDRNOTAVAIL: NO_ROUTE,
    errno.EAFNOSUPPORT: NO_ROUTE,
    errno.EMFILE: NO_DESCRIPTOR,
    errno.ENFILE: NO_DESCRIPTOR,
    errno.ENOBUFS: NO_MEMORY,
    errno.ENOMEM: NO_MEMORY,
    errno.EACCES: "not permitted to connect",
    errno.EPERM: "not permitted to connect",
}
# Exceptions that mean a connection reset. Event loops and libraries may raise them
# without an errno.
_BROKEN = (BrokenPipeError, ConnectionAbortedError, ConnectionResetError)
_UNREACHABLE = frozenset({REFUSED, NO_ROUTE, RESET})
# The registry's own failures, which say nothing about the target.
_OURS = frozenset({NO_DESCRIPTOR, NO_MEMORY, NO_PORT, NOT_HERE})


class ProbeFailure(Enum):
    """The kinds of probe failure, each with a regex for its cause text.

    The first match wins. The patterns also match the operating system's error messages,
    which a probe may pass on.
    """

    CERTIFICATE = "certificate"
    DENIED = "denied"
    AT_LOOPBACK = "to loopback"
    AFTER_REDIRECT = REDIRECTED
    REFUSED = "refused"
    UNREACHABLE = f"no route|{NO_ANSWER}"
    TIMED_OUT = "timed out"
    UNKNOWN_HOST = "name"
    HANDSHAKE = HANDSHAKE_FAILED
    # The port may speak a different protocol than the probe does.
    NOT_UNDERSTOOD = f"{RESET}|{CLOSED_UNANSWERED}|{NOT_HTTP}"
    # The response had the wrong status.
    STATUS = r"(^|: )[1-5]\d\d($| \()"
    OTHER = ""


def failure_in(output: str) -> ProbeFailure:
    """Return the kind of failure that a failed probe's output describes.

    The output may come from the catalog, where an older version of the registry may
    have stored it.
    """
    return next(one for one in ProbeFailure if re.search(one.value, output))


class NotReached(OSError):
    """Connecting failed. ``cause`` is the text for the probe's result."""

    def __init__(self, cause: str) -> None:
        super().__init__(cause)
        self.cause = cause


def failed(words: str) -> ProbeResult:
    """Return a failed result that does not mark the target as unreachable."""
    text = visible(words)
    return ProbeResult(
        passed=False,
        cause=text[:MAX_CAUSE_CHARS] or "failed",
        is_inconclusive=words in _OURS,
    )


def timed_out(timeout_s: float) -> ProbeResult:
    """Return the failure of a probe that took too long."""
    return failed(f"timed out after {timeout_s:g} s")


def after_redirect(
    failure: ProbeResult, scheme: str, port: int | None, *, is_same_host: bool
) -> ProbeResult:
    """Add the redirect's destination to a failure's cause.

    If the destination is another host, its name is left out, because a cause never
    quotes what the target sent.
    """
    place = f"{scheme} at port {port}{'' if is_same_host else ' of another host'}"
    cause = f"{REDIRECTED} {place}: {failure.cause}"
    return replace(failure, cause=cause[:MAX_CAUSE_CHARS])


def denied(refusal: str) -> str:
    """Return the cause for an address that the network rules refuse."""
    return f"address denied: {refusal}"


def connect_failed(error: OSError) -> ProbeResult:
    """Return the failure of a connection attempt."""
    words = _words(error)
    return replace(failed(words), is_unreachable=words in _UNREACHABLE)


def failure_of(error: Exception) -> ProbeResult:
    """Return the failed result for an exception that came after connecting."""
    if isinstance(error, OSError):
        return failed(_words(error))
    return failed(type(error).__name__)


def most_telling(causes: list[str]) -> str:
    """Return the most informative of the causes for one host name's addresses."""
    # Prefer a failure that is the registry's own fault, since the target might have
    # responded at that address. Choose "no route" last: if there is no route for IPv4,
    # for example, the failure over IPv6 says more.
    return min(causes, key=lambda words: (words not in _OURS, words == NO_ROUTE))


def _words(error: OSError) -> str:
    if isinstance(error, NotReached):
        return error.cause
    if isinstance(error, TimeoutError):
        return NO_ANSWER
    if error.errno in _BY_ERRNO:
        return _BY_ERRNO[error.errno]
    if isinstance(error, _BROKEN):
        return RESET
    return error.strerror or type(error).__name__
