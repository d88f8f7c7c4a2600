"""What clients keep doing wrong, and whether they know a former cluster."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

import msgspec

from registry.commands.asking.all_replicas import ClusterState, ask_each
from registry.commands.asking.replicas import authorization_for
from registry.diagnosis.client_troubles import findings_about
from registry.wire.explanations import ClientTrouble
from registry.wire.findings import Finding


def client_troubles(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Ask each replica what it has counted; ``named`` are the user's addresses."""
    token = authorization_for([*named, *(one.url for one in state.replicas)])
    answers, _ = ask_each(state.answering, "/refusals?limit=1", token)
    return findings_in(answer.fields() for answer in answers.values())


def findings_in(answers: Iterable[dict[str, object]]) -> Iterator[Finding]:
    """Judge the answers of all replicas to `GET /refusals` or `GET /why` together."""
    troubles: list[ClientTrouble] = []
    for answer in answers:
        with suppress(msgspec.ValidationError):  # The field may be missing.
            sent = answer.get("client_troubles")
            troubles += msgspec.convert(sent, list[ClientTrouble])
    return findings_about(troubles)
