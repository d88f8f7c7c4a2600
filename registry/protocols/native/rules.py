"""The rules of access that several groups of endpoints share."""

from collections.abc import Iterable

from registry.http.access.grants import EVERY, Permission
from registry.http.access.rules import Rule, every
from registry.http.request import Request
from registry.protocols.native.messages import options, parameters


def named(request: Request) -> Iterable[str]:
    """Return the service in the path. Raises InvalidField for an invalid name."""
    return (parameters.ANY_NAME.read(request),)


def named_own(request: Request) -> Iterable[str]:
    """Like ``named``, but refuse a remote service, which no permission could allow."""
    return (parameters.NAME.read(request),)


def listed(request: Request) -> Iterable[str]:
    """Return all services, or none if the handler filters by ``permitted.part_of``."""
    return () if options.PERMITTED.read(request.query) else (EVERY,)


def watched(request: Request) -> Iterable[str]:
    """Return the services in the query, or all services if it names none."""
    names = options.WATCHED.read(request.query)
    return listed(request) if names is None else names


# Metrics contain names of services. A setting can open them to everyone.
METRICS = Rule(Permission.DISCOVER, every)
ALL = Rule(Permission.DISCOVER, every)
BACKUP = Rule(Permission.BACKUP, every)
READ_ADMIN = Rule(Permission.ADMIN, every, is_local=True, is_secret=True)
READ = Rule(Permission.DISCOVER, named)
# The handlers restrict the results to the services that the token may discover.
READ_SOME = Rule(Permission.DISCOVER)
SET_POLICY = Rule(Permission.POLICY, named, is_local=True)
DECLARE = Rule(Permission.REGISTER, named_own, is_local=True)
