"""The errors that each kind of request can return."""

from collections.abc import Iterator
from math import inf

from registry.errors import (
    AddressDenied,
    AmbiguousId,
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
    PolicyChanged,
    RegistrationChanged,
    RegistryError,
    RemoteInstance,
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
    UnknownServiceId,
    UnknownSession,
    UnknownToken,
)
from registry.http.access.rules import OPEN, Rule
from registry.http.connections.request_queue import SHARES, Priority

Problem = type[RegistryError]
Problems = tuple[Problem, ...]


def leaves(kind: Problem) -> Iterator[Problem]:
    """Yield the error classes under ``kind`` that have no subclasses.

    Only those classes are ever raised.
    """
    children = kind.__subclasses__()
    if not children:
        yield kind
    for child in children:
        yield from leaves(child)


# Errors that any request can return.
ANY: Problems = (MalformedRequest, HeadTooLarge, BadRequest, InternalError)
# Unknown paths and methods.
NO_PATH: Problems = (NotFound, MethodNotAllowed)
# Errors that no route in the OpenAPI document returns. They occur on the paths of other
# protocols, or as the result for a single copy in a sync's request.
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
WRITE_BY_ID: Problems = (UnknownServiceId, AmbiguousId, RemoteInstance, *WRITE)
SET_POLICY: Problems = (*WRITE, InvalidField, PolicyChanged)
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


def of_path(operation: str) -> Problems:
    """Return the errors that an endpoint can have because of its path.

    If the path has a parameter, such as ``{service_name}``, a value that is blank or
    contains braces causes NotFound.
    """
    return (NotFound,) if "{" in operation else ()


def of_access(operation: str, rule: Rule) -> Problems:
    """Return the errors for clients without the needed permission."""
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
    if not operation.startswith("GET ") or rule.is_secret:
        needed += (SentByPage,)
    return (*needed, LocalOnly) if rule.is_local else needed


def of_overload(priority: Priority) -> Problems:
    """Return the errors that an endpoint can raise under overload."""
    return (Overloaded,) if SHARES[priority].max_wait_s < inf else ()
