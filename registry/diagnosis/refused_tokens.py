"""Counts the requests that were refused because their token is no longer valid.

This covers tokens that were removed or have expired. A client with such a token keeps
running on its cached instance lists, so nothing else shows the problem until an
instance moves. Each replica counts the refusals that it has sent, and the command line
asks all replicas. Unknown tokens are never counted here, so an attacker cannot flood
these tables.

A client can also log in as an account (a Kubernetes ServiceAccount, or another OIDC
subject), with a token that the account's issuer has signed. Such a token is counted
only if its signature was verified.

The counts can miss an account whose entry was removed, in two cases: the entry was in
the tokens file, or it was the last entry for its issuer. In these cases, a replica
recognizes the account's token only if the replica has accepted that token since it
started.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple, get_args

from registry.discovery.hidden_names import Sees
from registry.support.bounded_map import BoundedMap
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.explanations import EndReason, RefusedToken, RefusedTokens
from registry.wire.findings import Finding

TOKEN_REFUSED = "token_refused"
# A token counts as still being refused for this long after its last refusal. This is
# longer than clients wait between two tries: Envoy up to 30 s, and gRPC up to 144 s.
RECENT_S = 150
MAX_TOKENS = 500
# The maximum number of client addresses that are kept for each token.
MAX_CLIENTS = 5
MAX_HEARTBEATS = 10_000
MAX_ID_CHARS = 512
MAX_NAMED = 10
# The path parameters, in any protocol, that identify what a heartbeat renews.
_RENEWED = ("service_id", "instance_id", "check_id", "sync")
_ENDED = {"removed": "was removed", "expired": "has expired"}


class FormerToken(NamedTuple):
    """A token that used to be valid. ``name`` is empty if it is no longer known."""

    name: str
    reason: EndReason

    def __str__(self) -> str:
        whose = f"the token of {self.name!r}" if self.name else "a known token"
        return f"{whose} {_ENDED.get(self.reason, 'has ended')}"


class TokenRefusals:
    """The token refusals at one replica. A full table drops its oldest entry."""

    def __init__(self) -> None:
        self.totals: dict[str, float] = dict.fromkeys(get_args(EndReason), 0)
        # For each token, maps a client address to the last time that it sent the token.
        self._clients = BoundedMap[FormerToken, BoundedMap[str, float]](MAX_TOKENS)
        # Maps the id in a refused heartbeat to the token and the wall time of the last
        # such refusal.
        self._heartbeats = BoundedMap[str, tuple[FormerToken, int]](MAX_HEARTBEATS)

    def note(self, token: FormerToken, address: str, now_s: float) -> None:
        """Count one refusal."""
        self.totals[token.reason] += 1
        clients = self._clients.get(token) or BoundedMap(MAX_CLIENTS)
        clients.put(address, now_s)
        self._clients.put(token, clients)

    def note_heartbeat(
        self, token: FormerToken, path_parts: Mapping[str, str], at_ms: int
    ) -> None:
        """Record the ids that a refused heartbeat tried to renew."""
        for sent_id in filter(None, map(path_parts.get, _RENEWED)):
            key = sent_id.strip()[:MAX_ID_CHARS]
            self._heartbeats.put(key, (token, at_ms))

    def of_heartbeats(self, ids: Iterable[str], after_ms: int) -> FormerToken | None:
        """Find a refused heartbeat for one of ``ids``, and return its token.

        Only refusals at or after ``after_ms`` count. Returns None if there is none.
        """
        found = filter(None, (self._heartbeats.get(i[:MAX_ID_CHARS]) for i in ids))
        return next((token for token, at_ms in found if at_ms >= after_ms), None)

    def recent(self, now_s: float, sees: Sees) -> RefusedTokens:
        """Return the tokens that are still being refused, the latest first."""
        answer = RefusedTokens([], hidden=0)
        for token, seen_s in reversed(self._clients.items()):
            clients = [one for one, at_s in seen_s.items() if now_s - at_s < RECENT_S]
            if clients and sees(token.name):
                answer.tokens.append(RefusedToken(*token, clients if sees("") else []))
            elif clients:
                answer.hidden += 1
        return answer


def findings_about(answers: Iterable[RefusedTokens]) -> Iterator[Finding]:
    """Merge the refusals of all replicas into one finding, if there are any."""
    clients: dict[FormerToken, set[str]] = {}
    is_hidden = False
    for answer in answers:
        is_hidden |= answer.hidden > 0
        for one in answer.tokens:
            token = FormerToken(one.name, one.reason)
            clients.setdefault(token, set()).update(one.clients)
    texts = [
        f"{token} (sent from {listed(sorted(at), MAX_CLIENTS)})" if at else str(token)
        for token, at in sorted(clients.items())
    ]
    if len(texts) > MAX_NAMED:
        texts[MAX_NAMED:] = [f"and {len(texts) - MAX_NAMED} more"]
    if is_hidden:
        texts.append("a known token is refused, whose name your token may not see")
    if texts:
        text = f"clients were refused in the last {RECENT_S} s, and get no updates"
        yield finding(TOKEN_REFUSED, f"{text}: {'; '.join(texts)}")
