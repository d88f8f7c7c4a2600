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
    """Like ``named``, but refuse a service of another datacenter."""
    return (parameters.NAME.read(request),)


def listed(request: Request) -> Iterable[str]:
    """Return the services for which a request for a list needs permission.

    Normally these are all services. With ``?permitted``, return none, because the
    handler then filters the list.
    """
    return () if options.PERMITTED.read(request.query) else (EVERY,)


def watched(request: Request) -> Iterable[str]:
    """Return the services named in the query, or all services if none is named."""
    names = options.WATCHED.read(request.query)
    return listed(request) if names is None else names


# Metrics need `discover` for all services, because they contain service names. The
# setting `auth.open_metrics` lifts this requirement.
METRICS = Rule(Permission.DISCOVER, every)
ALL = Rule(Permission.DISCOVER, every)
BACKUP = Rule(Permission.BACKUP, every)
READ_ADMIN = Rule(Permission.ADMIN, every, is_local=True, is_secret=True)
READ = Rule(Permission.DISCOVER, named)
# The handlers restrict the results to the services that the token may discover.
READ_SOME = Rule(Permission.DISCOVER)
SET_POLICY = Rule(Permission.POLICY, named, is_local=True)
DECLARE = Rule(Permission.REGISTER, named_own, is_local=True)
