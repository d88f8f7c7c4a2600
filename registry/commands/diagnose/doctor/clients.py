"""What clients keep doing wrong, such as sending a token that has ended."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from registry.commands.asking.all_replicas import ClusterState, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.commands.failures import Unavailable
from registry.diagnosis import refused_tokens
from registry.diagnosis.client_troubles import findings_about
from registry.wire.explanations import ClientTrouble, Refusals, RefusedTokens
from registry.wire.findings import Finding


def client_troubles(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Ask each replica what it has counted; ``named`` are the user's addresses."""
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answers, _ = ask_each(state.answering, "/refusals?limit=1", token)
    troubles: list[ClientTrouble] = []
    for answer in answers.values():
        with suppress(Unavailable):
            troubles += answer.read(Refusals).client_troubles or ()
    yield from findings_about(troubles)
    answers, _ = ask_each(state.answering, "/refusals/tokens", token)
    refused: list[RefusedTokens] = []
    for answer in answers.values():
        with suppress(Unavailable):
            refused.append(answer.read(RefusedTokens))
    yield from refused_tokens.findings_about(refused)
