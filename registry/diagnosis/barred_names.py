"""Explains why a registration is blocked from a name; see ``name_claims``."""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from registry.model import Bar, Instance, Registration
from registry.state.catalog.instances.name_claims import (
    SPELLING,
    WHOLE,
    WITH_PORT,
    dns_name,
)
from registry.state.catalog.views import Catalog
from registry.wire.advice import finding
from registry.wire.findings import Finding

MAX_FINDINGS = 5
_UNNAMED = "another service"


def barred_warnings(registration: Registration | None) -> list[str]:
    """Return a warning for each name that the registration is blocked from.

    The warnings do not name the service that had the name first, because the client may
    not be allowed to see that service.
    """
    if registration is None or not registration.bars:
        return []
    advice = f"see `registry why {registration.name}`"
    return [
        f"{_text(bar, registration.name, _UNNAMED)}; {advice}"
        for bar in _relevant_bars(registration)
    ]


def barred_findings(
    catalog: Catalog, instances: Iterable[Instance], sees: Callable[[str], bool]
) -> tuple[Finding, ...]:
    """Return findings for the first few blocked names.

    ``sees`` returns True for the services that the client may discover.
    """
    barred = (i.registration for i in instances if i.registration.bars)
    bars = dict.fromkeys((r.name, bar) for r in barred for bar in _relevant_bars(r))
    found = []
    for service, bar in islice(bars, MAX_FINDINGS):
        is_seen = sees(bar.senior)
        text = _text(bar, service, bar.senior if is_seen else _UNNAMED)
        if not catalog.claims.seniors_of(bar.name, bar.tag):
            found.append(finding("name_free", f"{text}. The name may be free by now"))
        elif is_seen and not catalog.counts(bar.senior)[0]:
            found.append(finding("name_reserved", f"{text}. It has no instance now"))
        else:
            found.append(finding("name_barred", text))
    return tuple(found)


def stand_in_findings(
    catalog: Catalog, name: str, sees: Callable[[str], bool]
) -> Iterator[Finding]:
    """Yield a finding for each name that a failover's stand-ins are blocked from."""
    view = catalog.service(name)
    every = (one.registration for one in (view.every() if view else ()))
    bars = (bar for r in every if r.bars and r.datacenter for bar in _relevant_bars(r))
    # If names differ only in case, report only one of them. Such pairs occur because a
    # Eureka instance is also blocked from the lower-case form of its own name.
    for bar in islice({b.name.lower(): b for b in bars}.values(), MAX_FINDINGS):
        text = _meaning(bar, bar.senior if sees(bar.senior) else _UNNAMED)
        yield Finding(
            "failover_barred",
            f"{text}: the failover of {name} gets none of its calls",
            "if both are one service, give it the same name in both datacenters",
        )


def _relevant_bars(registration: Registration) -> list[Bar]:
    """Return those of a registration's bars that are worth reporting.

    A bar is a record that blocks a registration from a name. One name can have several
    bars. If one of them says that another service has a similar spelling (SPELLING), we
    leave out the other bars on that name.
    """
    bars = registration.bars
    spelled = {bar.name for bar in bars if bar.tag == SPELLING}
    return [bar for bar in bars if bar.tag == SPELLING or bar.name not in spelled]


def _text(bar: Bar, service: str, senior: str) -> str:
    why = f"the token that registered {service} may not register that service"
    return f"{_meaning(bar, senior)}: {why}"


def _meaning(bar: Bar, senior: str) -> str:
    if bar.tag == SPELLING:
        where = f"in DNS, Consul, Eureka and xDS, the name {bar.name}"
    elif bar.tag == WITH_PORT:
        where = f"in xDS, the name {bar.name}"
    else:
        where = f"in DNS, the name {dns_name(bar.name, bar.tag)}.service"
        if bar.tag == WHOLE:
            senior = f"a tag of {senior}"
    return f"{where} keeps meaning {senior}, which had it first"
