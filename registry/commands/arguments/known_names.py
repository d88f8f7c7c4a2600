"""Shell completion for names that must be fetched from the registry.

These functions are for ``shell_complete=`` of arguments and options. They catch no
errors: after an error, `completion` suggests nothing.
"""

import os
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor, as_completed
from http import HTTPStatus
from urllib.parse import urlencode

from click import Context, Parameter
from click.core import ParameterSource

from registry.client.asking.addresses import DEFAULT_URL, URL_SETTING, path_of
from registry.client.asking.plain_http import FAILURES
from registry.commands.arguments import login_files
from registry.commands.asking.answer import JsonAnswer
from registry.commands.asking.replicas import (
    PAGE,
    allow_login,
    authorization_for,
    parse_urls,
    request,
)
from registry.commands.failures import Unavailable
from registry.commands.look.outages import NO_OUTAGES
from registry.state.locks.limits import elected_service
from registry.wire.cluster import Cluster
from registry.wire.instances import Services, Targets
from registry.wire.keys import Keys
from registry.wire.locks import LockList
from registry.wire.machines import Machines
from registry.wire.outages import MAX_OUTAGES, OutageList
from registry.wire.states import Expectations, HealthList
from registry.wire.traffic import ServiceTraffic

# The maximum number of suggestions.
MAX_SHOWN = 100
# If no service was typed, suggest instances only if the registry has at most
# MAX_SERVICES services and MAX_INSTANCES instances. The limits exist because we must
# fetch all instances: the API cannot search ids and addresses by prefix.
MAX_SERVICES = 100
MAX_INSTANCES = 1_000
ANSWER_TIMEOUT_S = 1.0
# The last Unicode character, which sorts after every other character.
LAST = "\U0010ffff"


def service_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest services, also those that are down and have no instance left."""
    found = _registered(context, incomplete)
    return sorted({*found, *_some(_outages(context).names, incomplete)})


def down_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest services that are down, and unknown names that callers ask for."""
    found = _outages(context)
    unknown = (one.service_name for one in found.unknown_names)
    return _some((*found.names, *unknown), incomplete)


def dismissable_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the services whose problems `registry dismiss` can end.

    Start with the names from ``down_names``. Then add or remove each service for which
    the registry says whether it can be dismissed. This adds services that have lost
    instances, for example.
    """
    found = _ask_or_none(context, path_of("states", limit=MAX_OUTAGES), HealthList)
    states = found.services if found else ()
    names = {*down_names(context, param, incomplete)}
    names.update(one.service_name for one in states if one.can_dismiss)
    names.difference_update(one.service_name for one in states if not one.can_dismiss)
    return _some(names, incomplete)


def expected_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest services, including those that are expected but not registered."""
    found = _ask_or_none(context, "/expectations", Expectations) or Expectations([])
    names = _some((one.service_name for one in found.expectations), incomplete)
    return sorted({*names, *service_names(context, param, incomplete)})


def called_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the names that callers may be looking up.

    These are the registered services, the services that are down, and the unknown names
    that callers ask for.
    """
    found = _registered(context, incomplete)
    return sorted({*found, *down_names(context, param, incomplete)})


def _outages(context: Context) -> OutageList:
    path = path_of("outages", limit=MAX_OUTAGES)
    return _ask_or_none(context, path, OutageList) or NO_OUTAGES


def _ask_or_none[T](context: Context, path: str, wanted: type[T]) -> T | None:
    """GET a path. Return None on failure: an older replica may lack the path."""
    try:
        return _ask(context, path, wanted)
    except (*FAILURES, Unavailable):
        return None


def _registered(context: Context, incomplete: str) -> list[str]:
    found = _names_after(context, _just_before(incomplete), incomplete, limit=MAX_SHOWN)
    if len(found) < MAX_SHOWN:
        return found
    # The list was cut off at MAX_SHOWN names. That can mislead the shell, which
    # completes the typed text up to the common prefix of all suggestions: the names
    # that we got may share a longer prefix than all matching names do. So look for a
    # further name that matches the typed text but lacks that prefix, and suggest it
    # too.
    while (common := os.path.commonprefix(found)) != incomplete:  # noqa: RUF071
        other = _names_after(context, common + LAST, incomplete, limit=1)
        if not other:
            break
        found += other
    return found


def instance_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest instance ids and addresses, limited to the typed service, if any."""
    return _instances(context, incomplete, status="all")


def drained_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the ids and addresses of drained instances."""
    return _instances(context, incomplete, status="draining")


def service_and_instance_names(
    context: Context, param: Parameter, incomplete: str
) -> list[str]:
    """Suggest services and instances."""
    services = called_names(context, param, incomplete)
    return services + instance_names(context, param, incomplete)


def version_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the versions of the service named on the command line."""
    path = path_of("services", context.params["name"], "traffic", instances=0)
    versions = _ask(context, path, ServiceTraffic).versions
    return _some((one.version for one in versions if one.version), incomplete)


def machine_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest machines."""
    path = path_of("machines", after=_just_before(incomplete.lower()))
    machines = _ask(context, path, Machines).machines
    return _some((one.name for one in machines), incomplete)


def lock_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the names of the locks and elections that are not free.

    Such a lock is either held or delayed. A lock is delayed if it was taken from its
    holder, and cannot be granted again yet.
    """
    # The API lists the names that sort after the parameter ``after``, which must itself
    # be a valid lock name. So pass the typed text without its last character. That text
    # sorts before every name that begins with the typed text.
    path = path_of("locks", after=incomplete[:-1] or None)
    return _some((one.name for one in _ask(context, path, LockList).locks), incomplete)


def plain_lock_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the same names as ``lock_names``, except for the elections."""
    names = lock_names(context, param, incomplete)
    return [name for name in names if not elected_service(name)]


def key_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest the keys and folders in the typed folder, without recursing."""
    page = _ask(context, path_of("keys", prefix=incomplete or None, limit=PAGE), Keys)
    names = [one.name for one in page.folders] + [one.name for one in page.keys]
    # A shell treats a single suggestion as the complete argument. So if the only
    # suggestion is a folder, also suggest the folder's contents.
    if len(names) == 1 and page.folders:
        names += key_names(context, param, names[0])
    return [] if page.next else _some(names, incomplete)


def member_names(context: Context, param: Parameter, incomplete: str) -> list[str]:
    """Suggest replicas."""
    members = _ask(context, "/cluster", Cluster).members
    return _some((one.node_id for one in members), incomplete)


def _just_before(name: str) -> str:
    """Return the ``after`` value that makes a paginated list start at this name."""
    return name and f"{name[:-1]}{chr(ord(name[-1]) - 1)}{LAST}"


def _instances(context: Context, incomplete: str, *, status: str) -> list[str]:
    services = [context.params.get("service")]
    if not services[0]:
        page = _ask(context, f"/services?permitted&limit={MAX_SERVICES}", Services)
        if page.next or sum(one.instances for one in page.services) > MAX_INSTANCES:
            return []
        services = [one.service_name for one in page.services]
    if not services:
        return []
    query = urlencode([("status", status), *(("service", name) for name in services)])
    targets = _ask(context, f"/sd/prometheus?{query}", list[Targets])
    ids = (one.labels["__meta_registry_service_id"] for one in targets)
    addresses = (address for one in targets for address in one.targets)
    return _some((*ids, *addresses), incomplete)


def _names_after(
    context: Context, after: str, incomplete: str, *, limit: int
) -> list[str]:
    path = path_of("services", limit=limit, after=after, permitted="true")
    page = _ask(context, path, Services)
    names = (one.service_name for one in page.services)
    return [name for name in names if name.startswith(incomplete)]


def _some(names: Iterable[str], incomplete: str) -> list[str]:
    """Return at most MAX_SHOWN of the names that begin with the typed text.

    If there are more, the last name in sort order is kept along with the first ones.
    The shortened list then has the same common prefix as the full list, so the shell
    does not complete too much.
    """
    found = sorted({name for name in names if name.startswith(incomplete)})
    return found if len(found) <= MAX_SHOWN else [*found[: MAX_SHOWN - 1], found[-1]]


def _ask[T](context: Context, path: str, wanted: type[T]) -> T:
    """Ask all replicas at once to save time, and return the first response."""
    typed = _typed(context)
    # Read the URL's environment variable ourselves. Click reads it only for a command
    # with a --url option, and a command group such as `policy NAME` has no such option.
    given = typed.get("url") or os.environ.get(URL_SETTING) or DEFAULT_URL
    with context.scope(), login_files.in_use(typed):
        allow_login(True)
        return _first_answer(parse_urls(str(given)), path, wanted)


def _typed(context: Context) -> dict[str, object]:
    """Return the parameters that the user typed.

    This includes the parameters of a command group such as `breakers`.
    """
    elsewhere = (ParameterSource.DEFAULT, ParameterSource.ENVIRONMENT)
    own = {
        name: value
        for name, value in context.params.items()
        if context.get_parameter_source(name) not in elsewhere
    }
    return (_typed(context.parent) if context.parent else {}) | own


def _first_answer[T](urls: list[str], path: str, wanted: type[T]) -> T:
    token = authorization_for(urls)

    def ask_one(url: str) -> T:
        status, content = request(
            url, "GET", path, token=token, timeout_s=ANSWER_TIMEOUT_S
        )
        if status != HTTPStatus.OK:
            raise ConnectionError(f"answered {status}")
        return JsonAnswer.of(status, content).read(wanted)

    pool = ThreadPoolExecutor(len(urls))
    questions = [pool.submit(ask_one, url) for url in urls]
    # Limit the total wait here. The timeout of each request is not enough, as it covers
    # neither the DNS lookup nor a slow response body.
    for asked in as_completed(questions, ANSWER_TIMEOUT_S):
        if asked.exception() is None:
            break
    return asked.result()
