"""What clients keep doing wrong, and whether they know a former cluster."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from registry.commands.asking.all_replicas import ClusterState, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.commands.failures import Unavailable
from registry.diagnosis.client_troubles import findings_about
from registry.wire.explanations import ClientTrouble, Refusals
from registry.wire.findings import Finding


def client_troubles(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Ask each replica what it has counted; ``named`` are the user's addresses."""
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answers, _ = ask_each(state.answering, "/refusals?limit=1", token)
    troubles: list[ClientTrouble] = []
    for answer in answers.values():
        with suppress(Unavailable):
            troubles += answer.read(Refusals).client_troubles or ()
    return findings_about(troubles)
