"""The rules of access that several groups of endpoints share."""

from collections.abc import Iterable

from registry.http.access.grants import EVERY, Right
from registry.http.access.rules import Rule, every
from registry.http.request import Request
from registry.protocols.native.messages import options, parameters


def named(request: Request) -> Iterable[str]:
    """The service in the path. Raises InvalidField if the name is not valid."""
    return (parameters.ANY_NAME.read(request),)


def named_own(request: Request) -> Iterable[str]:
    """Like ``named``, where no right would permit a remote service."""
    return (parameters.NAME.read(request),)


def listed(request: Request) -> Iterable[str]:
    """All services, unless the handler decides by ``permitted.part_of``."""
    return () if options.PERMITTED.read(request.query) else (EVERY,)


def watched(request: Request) -> Iterable[str]:
    """The services in the query; without any: all."""
    names = options.WATCHED.read(request.query)
    return listed(request) if names is None else names


# Metrics contain names of services. A setting can open them to everyone.
METRICS = Rule(Right.DISCOVER, every)
ALL = Rule(Right.DISCOVER, every)
BACKUP = Rule(Right.BACKUP, every)
READ_ADMIN = Rule(Right.ADMIN, every, is_local=True, is_secret=True)
READ = Rule(Right.DISCOVER, named)
# The handlers keep to the services of the client's token.
READ_SOME = Rule(Right.DISCOVER)
SET_POLICY = Rule(Right.POLICY, named, is_local=True)
DECLARE = Rule(Right.REGISTER, named_own, is_local=True)
