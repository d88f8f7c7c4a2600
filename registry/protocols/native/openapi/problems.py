"""The errors that each kind of request can answer."""

from collections.abc import Iterator
from math import inf

from registry.errors import (
    AddressDenied,
    BadRequest,
    BodyTimeout,
    BodyTooLarge,
    ClientGone,
    EncodedBody,
    HeadTooLarge,
    IndexNotReached,
    IndexUnknownHistory,
    InternalError,
    InternalRefusal,
    InvalidField,
    InvalidJson,
    KeysMissing,
    LocalOnly,
    MalformedRequest,
    MemoryFull,
    MethodNotAllowed,
    NotCaughtUp,
    NotFound,
    NotPermitted,
    NotReplicated,
    OutcomeUnknown,
    Overloaded,
    RegistrationChanged,
    RegistryError,
    SelfRegistered,
    SentByPage,
    ServiceIdTaken,
    SessionRefused,
    TokenRequired,
    TokenUnconfirmed,
    TooManyBytes,
    TooManyHeldKeys,
    TooManyKeyBytes,
    TooManyKeys,
    TooManyRegistrations,
    TooManyRequests,
    TooManyServices,
    TooManySessions,
    TooManyWatchers,
    UnknownCheck,
    UnknownSession,
    UnknownToken,
)
from registry.http.access.rules import OPEN
from registry.http.connections.request_queue import SHARES, Priority
from registry.protocols.native.rules import PRIORITIES, RULES

Problem = type[RegistryError]
Problems = tuple[Problem, ...]


def leaves(kind: Problem) -> Iterator[Problem]:
    """Yield the classes without subclasses: only these are raised."""
    children = kind.__subclasses__()
    if not children:
        yield kind
    for child in children:
        yield from leaves(child)


# All requests.
ANY: Problems = (MalformedRequest, HeadTooLarge, BadRequest, InternalError)
# Unknown paths and methods.
NO_PATH: Problems = (NotFound, MethodNotAllowed)
# Only on the paths of other protocols, which the document does not describe, or in the
# remark about one copy.
OF_PROTOCOLS: Problems = (
    UnknownCheck,
    RegistrationChanged,
    SelfRegistered,
    SessionRefused,
    UnknownSession,
    TooManyKeys,
    TooManyKeyBytes,
    TooManySessions,
    TooManyHeldKeys,
)
BODY: Problems = (InvalidJson, InvalidField, BodyTimeout, BodyTooLarge, EncodedBody)
CLUSTER: Problems = tuple(leaves(NotReplicated))
READ: Problems = (InvalidField, NotCaughtUp, IndexNotReached, *CLUSTER)
WRITE: Problems = (*CLUSTER, NotCaughtUp, OutcomeUnknown, InternalRefusal)
WATCH: Problems = (*READ, IndexUnknownHistory, TooManyWatchers)
REGISTER: Problems = (
    *BODY,
    *WRITE,
    AddressDenied,
    ClientGone,
    ServiceIdTaken,
    TooManyRegistrations,
    TooManyServices,
    TooManyBytes,
    MemoryFull,
)


def of_path(path: str) -> Problems:
    """Return the errors for a name that fits no path: it is blank, or has braces."""
    return (NotFound,) if "{" in path else ()


def of_access(method: str, path: str) -> Problems:
    """Return the errors for clients without the needed permission."""
    rule = RULES[f"{method} {path}"]
    if rule is OPEN:
        return ()
    needed: Problems = (
        TokenRequired,
        UnknownToken,
        KeysMissing,
        TokenUnconfirmed,
        NotPermitted,
        TooManyRequests,
    )
    if method != "GET" or rule.is_secret:
        needed += (SentByPage,)
    return (*needed, LocalOnly) if rule.is_local else needed


def of_overload(method: str, path: str) -> Problems:
    """Return the errors when too many requests come at once."""
    priority = PRIORITIES.get(f"{method} {path}", Priority.FIRST)
    return (Overloaded,) if SHARES[priority].max_wait_s < inf else ()
