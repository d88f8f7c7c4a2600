"""Finds repeated mistakes of clients, such as sending an expired token."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from registry.commands.asking.all_replicas import ClusterState, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.commands.failures import Unavailable
from registry.diagnosis import refused_tokens
from registry.diagnosis.client_troubles import MAX_NAMED, findings_about
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.explanations import ClientTrouble, Refusals, RefusedTokens
from registry.wire.findings import Finding

INVALID_CHECK = "invalid_check"
REUSED_ADDRESS = "reused_address"


def client_troubles(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Report the client errors that replicas have counted.

    ``named`` holds the addresses in --url.
    """
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answers, _ = ask_each(state.answering, "/refusals?limit=1", token)
    troubles: list[ClientTrouble] = []
    # Keep one example instance for each (service, mistake) pair.
    ignored: dict[tuple[str, str], str] = {}
    reused: set[str] = set()
    for answer in answers.values():
        with suppress(Unavailable):
            seen = answer.read(Refusals)
            troubles += seen.client_troubles or ()
            ignored |= {
                (c.name, c.text): c.service_id for c in seen.ignored_checks or ()
            }
            reused.update(
                f"{one.name} at {one.address} (now also {one.newer})"
                for one in seen.reused_addresses or ()
            )
    yield from findings_about(troubles)
    if reused:
        text = "the registry cannot tell if these instances are alive, as another"
        text += " service may answer their checks"
        yield finding(REUSED_ADDRESS, f"{text}: {listed(sorted(reused), MAX_NAMED)}")
    if ignored:
        text = "services have registered checks that do not run"
        named_checks = sorted(
            f"{name} (instance {service_id}: {mistake})"
            for (name, mistake), service_id in ignored.items()
        )
        yield finding(INVALID_CHECK, f"{text}: {listed(named_checks, MAX_NAMED)}")
    answers, _ = ask_each(state.answering, "/refusals/tokens", token)
    refused: list[RefusedTokens] = []
    for answer in answers.values():
        with suppress(Unavailable):
            refused.append(answer.read(RefusedTokens))
    yield from refused_tokens.findings_about(refused)
