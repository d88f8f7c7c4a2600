"""Explains why a name does not reach a registration; see ``catalog.name_claims``."""

from collections.abc import Callable, Iterable, Iterator
from itertools import islice

from registry.catalog.name_claims import SPELLING, WITH_PORT, dns_name
from registry.model import Bar, Instance, Registration
from registry.services.advice import Finding, finding

MAX_FINDINGS = 5


def barred_texts(
    registration: Registration, sees: Callable[[str], bool]
) -> Iterator[str]:
    """Yield a sentence for each bar. ``sees``: the reader may know of a service."""
    spelled = {bar.name for bar in registration.bars if bar.tag == SPELLING}
    for bar in registration.bars:
        if bar.tag == SPELLING or bar.name not in spelled:
            senior = bar.senior if sees(bar.senior) else "another service"
            yield _text(bar, registration.name, senior)


def barred_findings(
    instances: Iterable[Instance], sees: Callable[[str], bool]
) -> tuple[Finding, ...]:
    """Return the first few different findings about these instances."""
    barred = (i.registration for i in instances if i.registration.bars)
    texts = dict.fromkeys(text for r in barred for text in barred_texts(r, sees))
    return tuple(finding("name_barred", text) for text in islice(texts, MAX_FINDINGS))


def _text(bar: Bar, service: str, senior: str) -> str:
    if bar.tag == SPELLING:
        where = f"in DNS, Consul, Eureka and xDS, the name {bar.name}"
    elif bar.tag == WITH_PORT:
        where = f"in xDS, the name {bar.name}"
    else:
        where = f"in DNS, the name {dns_name(bar.name, bar.tag)}.service"
    return (
        f"{where} keeps meaning {senior}, which had it first: the token that"
        f" registered {service} may not register that service"
    )
