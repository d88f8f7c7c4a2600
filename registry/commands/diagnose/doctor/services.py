"""Finds the services that have no instance that callers can use.

These notes do not count for the cluster's verdict: a service may be down, or drained on
purpose, while the registry is well.
"""

from collections import Counter
from collections.abc import Container, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass

from msgspec.structs import asdict

from registry.client.asking.addresses import path_of
from registry.commands.asking.all_replicas import ClusterState
from registry.commands.asking.answer import read_as
from registry.commands.asking.lists import PART, Lists
from registry.commands.asking.replicas import ask
from registry.commands.diagnose.why import machine_line
from registry.commands.failures import CommandFailed
from registry.commands.look.outages import READ_TIMEOUT_S
from registry.commands.look.service_state import ServiceState, service_state
from registry.commands.look.states import status_word
from registry.commands.printing.output import address_of, plain
from registry.model import CUT_OFF, Status
from registry.state.catalog.causes.cause_wording import cause_after_status
from registry.support.wording.enumerations import listed
from registry.wire.advice import ADVICE
from registry.wire.explanations import Found
from registry.wire.findings import Finding
from registry.wire.instances import ServiceCounts
from registry.wire.machines import Machines
from registry.wire.routing import Breakers

# At most MAX_EXAMINED services are queried one by one, and at most MAX_DESCRIBED of
# them get a detail line.
MAX_EXAMINED = 20
MAX_DESCRIBED = 5
# How many more services are named without details.
MAX_NAMED = 10
# How many services the JSON output lists.
MAX_LISTED = 100
MAX_BREAKERS = 1_000
OLD_LISTS = "no replica that answers hears a leader, so their lists may be old"
# The urgency of each status, for sorting. The less likely it is that someone intended a
# status, the higher its number.
URGENCY = {Status.UNHEALTHY: 3, Status.STARTING: 2, Status.DRAINING: 1}


class ServiceNote(Finding, frozen=True, gc=False):
    """A finding about several services, with detail lines for some of them."""

    services: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Services:
    """The services at one moment."""

    # The number of services; None if it is unknown.
    count: int | None = None
    none_healthy: tuple[str, ...] = ()
    notes: tuple[ServiceNote, ...] = ()

    def fields(self) -> dict[str, object]:
        """Return the object ``services`` of the JSON output."""
        is_known = self.count is not None
        return {
            "count": self.count,
            "none_healthy": list(self.none_healthy[:MAX_LISTED]) if is_known else None,
            "none_healthy_count": len(self.none_healthy) if is_known else None,
            "notes": [asdict(note) for note in self.notes],
        }


def current_urls(state: ClusterState, named: Sequence[str]) -> list[str]:
    """Return the URLs of up-to-date replicas, those in ``named`` (--url) first."""
    current = [
        replica.url
        for replica in (*state.replicas, *state.readers)
        if replica.url and replica.status is not None
        if replica.status.hears_leader and replica.status.caught_up
    ]
    # Prefer the user's URLs: for the local replica, such a URL leads to its admin
    # socket, which needs no token.
    return sorted(current, key=lambda url: url not in named)


def services_of(
    state: ClusterState,
    named: Sequence[str],
    lists: Lists,
    reported: Container[str] = (),
    excused: Container[str] = (),
    *,
    for_people: bool = False,
) -> Services:
    """Ask an up-to-date replica about the services, and note their problems.

    ``named`` holds the addresses in --url. The notes leave out two sets of services:

    - ``reported``: services whose problems the doctor already shows elsewhere.
    - ``excused``: services that are allowed to have no healthy instance.
    """
    urls = current_urls(state, named)
    if not urls:
        return _unknown(OLD_LISTS)
    try:
        found = read_as(lists.ask(urls, "services"), list[ServiceCounts])
        path = path_of("breakers", limit=MAX_BREAKERS, permitted=lists.permitted)
        answer = ask(urls, "GET", path, has="breakers", timeout_s=READ_TIMEOUT_S)
        breakers = answer.read(Breakers)
    except CommandFailed as error:
        return _unknown(error.message.partition("\n")[0])
    healthy = {one.service_name: one.healthy for one in found}
    needed = {name: count for name, count in healthy.items() if name not in excused}
    none_healthy = tuple(name for name, count in needed.items() if count == 0)
    others = {name: count for name, count in needed.items() if name not in reported}
    total = f"{len(others)}{' other' * (len(others) < len(healthy))}"
    notes = (
        *_without_healthy(
            urls, [n for n in none_healthy if n in others], total, for_people=for_people
        ),
        *_all_ejected(urls, others, breakers),
        *_barred([one.service_name for one in found if one.barred]),
        *_machines(urls),
    )
    if lists.is_partial:
        text = f"{PART} were checked, and no syncs or links"
        notes += (ServiceNote("services_unknown", text),)
    return Services(len(healthy), none_healthy, notes)


def _unknown(reason: str) -> Services:
    text = f"it is unknown if each service has a healthy instance: {reason}"
    return Services(notes=(ServiceNote("services_unknown", text),))


def _without_healthy(
    urls: list[str], names: Sequence[str], total: str, *, for_people: bool
) -> Iterator[ServiceNote]:
    if not names:
        return
    found = [(one, one.latest) for one in _examined(urls, names) if one.latest]
    found.sort(key=lambda pair: _urgency(pair[1]), reverse=True)
    described = {
        state.name: _describe(state, latest, for_people=for_people)
        for state, latest in found[:MAX_DESCRIBED]
    }
    lines = list(described.values())
    others = [plain(name) for name in names if name not in described]
    if others:
        also = "also " if lines else ""
        lines.append(f"{also}{listed(others, MAX_NAMED)}")
    have = "has" if len(names) == 1 else "have"
    text = f"{len(names)} of {total} services {have} no healthy instance"
    first = next(iter(described), names[0])
    advice = ADVICE["none_healthy"].format(service=first)
    yield ServiceNote("none_healthy", text, advice, tuple(lines))


def _barred(names: Sequence[str]) -> Iterator[ServiceNote]:
    """Report healthy services that some lookups omit because of a name clash.

    Two services can share a name, as `shop` and `Shop` do in DNS. The service that
    registered second is then blocked: lookups of that name omit its instances.
    """
    if names:
        shown = listed([plain(name) for name in names], MAX_NAMED)
        text = f"{shown}: another token's service had the name or a tag's name first"
        text += ", so DNS or other protocols leave instances out"
        yield ServiceNote(
            "name_barred", text, ADVICE["barred"].format(service=names[0])
        )


def _all_ejected(
    urls: list[str], healthy: dict[str, int], breakers: Breakers
) -> Iterator[ServiceNote]:
    """Report services whose healthy instances are all ejected by their breakers."""
    cut_off = Counter(one.service for one in breakers.breakers if one.state in CUT_OFF)
    # ``cut_off`` also counts the breakers of unhealthy instances, so a high count only
    # suggests that all healthy instances are ejected. Each such service is then queried
    # to confirm this.
    suspects = [
        name for name, cut in cut_off.items() if 0 < healthy.get(name, 0) <= cut
    ]
    found = [s.name for s in _examined(urls, suspects) if 0 < s.healthy <= s.cut_off]
    if found:
        text = "breakers cut off all healthy instances of"
        names = listed([plain(name) for name in found], MAX_NAMED)
        yield ServiceNote("panic", f"{text} {names}", ADVICE["panic"])
    if len(suspects) > MAX_EXAMINED or breakers.next:
        text = "so many breakers are open that not all of their services were checked"
        yield ServiceNote("services_unknown", text, "`registry breakers`")


def _machines(urls: list[str]) -> Iterator[ServiceNote]:
    """Report machines whose instances are unlisted because of the machine itself.

    For example, the machine may be in maintenance. If the request fails, nothing is
    reported, because older replicas do not support machines.
    """
    with suppress(CommandFailed):
        path = "/machines?troubled=true"
        answer = ask(urls, "GET", path, has="machines", timeout_s=READ_TIMEOUT_S)
        page = answer.read(Machines)
        if found := [one for one in page.machines if one.taken_off]:
            count = f"{len(found)}{' or more' if page.next else ''}"
            text = f"machines that take instances off the list: {count}"
            lines = tuple(map(machine_line, found[:MAX_DESCRIBED]))
            yield ServiceNote(
                "machines", text, "`registry machine list --with-record`", lines
            )


def _examined(urls: list[str], names: Sequence[str]) -> Iterator[ServiceState]:
    """Get the state of the first few of these services. Stop when a request fails.

    The calling function lists the remaining services by name only.
    """
    with suppress(CommandFailed):
        for name in names[:MAX_EXAMINED]:
            yield service_state(urls, name, consistent=False)


def _urgency(instance: Found) -> tuple[int, str]:
    return URGENCY.get(instance.status, 0), instance.since or ""


def _describe(state: ServiceState, latest: Found, *, for_people: bool) -> str:
    others = f", the last of {state.instances}," if state.instances > 1 else ""
    since = f" since {plain(latest.since)}" if latest.since else ""
    status, cause = str(latest.status), latest.cause
    if for_people:
        status, cause = status_word(status, cause), cause_after_status(cause)
    what = f"{address_of(latest)}{others} is {plain(status)}{since}"
    return f"{plain(state.name)}: {what}: {plain(cause)}"
