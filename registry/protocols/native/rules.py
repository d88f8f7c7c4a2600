"""Who may use each path of our API, and which paths wait first under overload.

Only administrators may use a path that is missing here. A test fails for such a path.
"""

from collections.abc import Iterable

from registry.http.access.grants import EVERY, Right
from registry.http.access.rules import ADMIN, KNOWN, OPEN, Rule, every
from registry.http.connections.request_queue import Priority
from registry.http.request import Request
from registry.protocols.native.messages import locks, options, parameters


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


def filtered(request: Request) -> Iterable[str]:
    """The service in the query; without one: all."""
    name = options.ONE_SERVICE.read(request.query)
    return (name,) if name else listed(request)


def fenced(request: Request) -> Iterable[str]:
    """All services. A release that lacks its id is told so, and not to be an admin."""
    locks.fence_to_break(request.query)
    return (EVERY,)


# Metrics contain names of services. A setting can open them to everyone.
METRICS = Rule(Right.DISCOVER, every)
ALL = Rule(Right.DISCOVER, every)
BACKUP = Rule(Right.BACKUP, every)
READ_ADMIN = Rule(Right.ADMIN, every, is_local=True, is_secret=True)
READ = Rule(Right.DISCOVER, named)
READ_ID = Rule(Right.DISCOVER, is_by_id=True)
WRITE_ID = Rule(Right.REGISTER, is_by_id=True)
RENEW = Rule(Right.REGISTER, is_by_id=True, is_routine=True)
DRAIN = Rule(Right.REGISTER, is_by_id=True, is_local=True)
# The handlers keep to the services or keys of the client's token.
READ_SOME = Rule(Right.DISCOVER)
READ_SOME_KEYS = Rule(Right.READ_KEYS)
WRITE_MACHINE = Rule(Right.REGISTER, is_local=True)
SET_POLICY = Rule(Right.POLICY, named, is_local=True)
DECLARE = Rule(Right.REGISTER, named_own, is_local=True)

RULES: dict[str, Rule] = {
    "GET /health": OPEN,
    "GET /ready": OPEN,
    "GET /metrics": METRICS,
    "GET /access": KNOWN,
    "GET /access/snapshot": ALL,
    "GET /cluster": KNOWN,
    "GET /activity": KNOWN,
    "GET /tokens": READ_ADMIN,
    "POST /tokens": ADMIN,
    "PATCH /tokens/{token_name}": ADMIN,
    "DELETE /tokens/{token_name}": ADMIN,
    "POST /tokens/{token_name}/rotate": ADMIN,
    "POST /tokens/import": ADMIN,
    "POST /tokens/review": ADMIN,
    "GET /upgrade": KNOWN,
    "POST /upgrade/finalize": ADMIN,
    "GET /snapshot": Rule(Right.BACKUP, every, is_secret=True),
    "POST /snapshot/saved": BACKUP,
    "PUT /cluster/members/{node_id}": ADMIN,
    "DELETE /cluster/members/{node_id}": ADMIN,
    # The files of the page. They hold nothing of the catalog, and the page asks for the
    # token.
    "GET /": OPEN,
    "GET /page.css": OPEN,
    "GET /page.js": OPEN,
    "GET /stream.js": OPEN,
    "GET /page/{file}": OPEN,
    "GET /docs": OPEN,
    "GET /openapi.json": KNOWN,
    # The handlers of these three find out which services matter (``guard.permit``).
    "POST /register": Rule(Right.REGISTER),
    "POST /report": Rule(Right.REPORT, is_routine=True),
    "POST /route": Rule(Right.DISCOVER, is_routine=True),
    "POST /route/{service_name}/trial": Rule(Right.REPORT, named, is_routine=True),
    "POST /heartbeat/{service_id}": RENEW,
    "DELETE /deregister/{service_id}": WRITE_ID,
    "GET /services": Rule(Right.DISCOVER, listed),
    "GET /services/{service_name}": READ,
    "GET /services/{service_name}/history": READ,
    "GET /services/{service_name}/registrations": READ,
    "GET /policies": READ_SOME,
    "GET /services/{service_name}/policy": READ,
    "POST /services/{service_name}/policy/preview": Rule(
        Right.DISCOVER, named, is_routine=True
    ),
    "GET /services/{service_name}/policy/history": READ,
    "POST /services/{service_name}/policy/undo": SET_POLICY,
    "GET /services/{service_name}/routing": READ,
    "PUT /services/{service_name}/policy": SET_POLICY,
    "PUT /services/{service_name}/policy/applied": SET_POLICY,
    "DELETE /services/{service_name}/policy": SET_POLICY,
    "GET /services/{service_name}/traffic": READ,
    "GET /services/{service_name}/traffic/history": READ,
    "PUT /services/{service_name}/canary": SET_POLICY,
    "POST /services/{service_name}/canary/promote": SET_POLICY,
    "POST /services/{service_name}/canary/abort": SET_POLICY,
    "GET /route/{service_name}": READ,
    "GET /events": Rule(Right.DISCOVER, watched),
    "GET /sd/prometheus": Rule(Right.DISCOVER, watched),
    "GET /history": Rule(Right.DISCOVER, watched),
    "GET /instances/{service_id}": READ_ID,
    "POST /instances/{service_id}/drain": DRAIN,
    "POST /instances/{service_id}/undrain": DRAIN,
    "POST /hosts/{host}/drain": ADMIN,
    "POST /hosts/{host}/undrain": ADMIN,
    "GET /machines": READ_SOME,
    "GET /machines/{machine}": READ_SOME,
    "DELETE /machines/{machine}": WRITE_MACHINE,
    "PUT /machines/{machine}/maintenance": WRITE_MACHINE,
    "DELETE /machines/{machine}/maintenance": WRITE_MACHINE,
    "GET /keys": READ_SOME_KEYS,
    "GET /sessions": READ_SOME_KEYS,
    # The handlers check the right for the lock's name, or for the election's service.
    "GET /locks": READ_SOME,
    "GET /locks/{lock}": READ_SOME,
    "DELETE /locks/{lock}": Rule(Right.ADMIN, fenced, is_local=True),
    "PUT /locks/{lock}/{id}": Rule(Right.LOCK),
    "POST /locks/{lock}/{id}": Rule(Right.LOCK, is_routine=True),
    "DELETE /locks/{lock}/{id}": Rule(Right.LOCK),
    "GET /export": READ_SOME,
    "GET /syncs": ALL,
    # The handlers check that the sync and each copy are within the client's rights.
    "PUT /syncs/{sync}": Rule(Right.REGISTER, is_routine=True),
    "DELETE /syncs/{sync}": Rule(Right.REGISTER, is_local=True),
    "GET /syncs/{sync}/copies": Rule(Right.REGISTER),
    "POST /syncs/{sync}/copies": Rule(Right.REGISTER),
    "POST /syncs/{sync}/preview": Rule(Right.REGISTER, is_routine=True),
    "GET /syncs/{sync}/names": Rule(Right.REGISTER),
    "POST /syncs/{sync}/names": Rule(Right.REGISTER),
    "DELETE /syncs/{sync}/names/{service_name}": DECLARE,
    "GET /outages": READ_SOME,
    "GET /failures": READ_SOME,
    "GET /dependencies": READ_SOME,
    "GET /services/{service_name}/callers": READ,
    "POST /services/{service_name}/dismiss": DECLARE,
    "GET /states": READ_SOME,
    "GET /traffic": READ_SOME,
    "GET /traffic/history": READ_SOME,
    "GET /services/{service_name}/state": READ,
    "GET /expectations": READ_SOME,
    "PUT /services/{service_name}/expectation": DECLARE,
    "DELETE /services/{service_name}/expectation": DECLARE,
    "GET /why": READ_SOME,
    "GET /refusals": ALL,
    "GET /refusals/tokens": KNOWN,
    "GET /limits": KNOWN,
    # The handlers check the right that the kind needs for the pattern.
    "GET /purge/{kind}": KNOWN,
    "POST /purge/{kind}": Rule(Right.REGISTER, is_local=True),
    "GET /audit": READ_ADMIN,
    "GET /breakers": Rule(Right.DISCOVER, filtered),
    "POST /breakers/{service_name}/{instance}/{action}": ADMIN,
}

# All other paths are FIRST.
PRIORITIES: dict[str, Priority] = {
    "POST /register": Priority.REGISTRATION,
    "POST /route": Priority.BATCH,
    "POST /route/{service_name}/trial": Priority.BATCH,
    "POST /report": Priority.BATCH,
    "PUT /locks/{lock}/{id}": Priority.LOCK,
    "GET /locks/{lock}": Priority.WATCH,
    "GET /events": Priority.WATCH,
    "GET /services": Priority.COSTLY,
    "GET /services/{service_name}/history": Priority.COSTLY,
    "GET /services/{service_name}/registrations": Priority.COSTLY,
    "POST /services/{service_name}/policy/preview": Priority.COSTLY,
    "GET /services/{service_name}/policy/history": Priority.COSTLY,
    "GET /machines": Priority.COSTLY,
    "GET /machines/{machine}": Priority.COSTLY,
    "GET /keys": Priority.COSTLY,
    "GET /sessions": Priority.COSTLY,
    "GET /locks": Priority.COSTLY,
    "GET /export": Priority.WATCH,
    "GET /syncs": Priority.COSTLY,
    "GET /syncs/{sync}/copies": Priority.COSTLY,
    "POST /syncs/{sync}/copies": Priority.BATCH,
    "POST /syncs/{sync}/preview": Priority.BATCH,
    "GET /syncs/{sync}/names": Priority.COSTLY,
    "POST /syncs/{sync}/names": Priority.BATCH,
    "GET /history": Priority.COSTLY,
    "GET /sd/prometheus": Priority.COSTLY,
    "GET /snapshot": Priority.COSTLY,
    "GET /outages": Priority.COSTLY,
    "GET /states": Priority.COSTLY,
    "GET /traffic": Priority.COSTLY,
    "GET /traffic/history": Priority.COSTLY,
    "GET /services/{service_name}/state": Priority.COSTLY,
    "GET /expectations": Priority.COSTLY,
    "GET /policies": Priority.COSTLY,
    "GET /failures": Priority.COSTLY,
    "GET /dependencies": Priority.COSTLY,
    "GET /services/{service_name}/callers": Priority.COSTLY,
    "GET /services/{service_name}/traffic": Priority.COSTLY,
    "GET /services/{service_name}/traffic/history": Priority.COSTLY,
    "GET /why": Priority.COSTLY,
    "GET /refusals": Priority.COSTLY,
    "GET /refusals/tokens": Priority.COSTLY,
    "GET /purge/{kind}": Priority.COSTLY,
    "POST /purge/{kind}": Priority.BATCH,
    "GET /audit": Priority.COSTLY,
    "GET /breakers": Priority.COSTLY,
    "GET /docs": Priority.COSTLY,
    "GET /openapi.json": Priority.COSTLY,
}

# All other GETs answer HEAD, too. These would use up a pick, or never end.
WITHOUT_HEAD = ("GET /events", "GET /route/{service_name}", "GET /snapshot")

FAST = (
    "POST /register",
    "POST /heartbeat/{service_id}",
    "DELETE /deregister/{service_id}",
    "GET /services",
    "GET /services/{service_name}",
    "GET /route/{service_name}",
    "POST /report",
    "GET /locks/{lock}",
    "PUT /locks/{lock}/{id}",
    "DELETE /locks/{lock}/{id}",
)
