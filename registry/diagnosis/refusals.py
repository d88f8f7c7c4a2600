"""The last requests that this replica refused, or did not understand in full.

These entries answer questions such as "why won't my service register?" and "why does it
have no tags?". They are not in the Raft log, so each replica keeps its own, and
`registry why` asks all of them. Clients can write anything into these entries, so each
field has a maximum length.
"""

from collections import deque
from collections.abc import Collection
from itertools import islice

import msgspec

from registry.diagnosis.client_troubles import ClientTroubles
from registry.diagnosis.refused_tokens import TokenRefusals
from registry.state.catalog.records import POSITION_BITS
from registry.state.catalog.views import Catalog
from registry.support.bounded_map import BoundedMap
from registry.support.names.addresses import canonical_host
from registry.support.wording.redaction import redact
from registry.wire.explanations import IgnoredCheck

KEPT = 1_000
MAX_TEXT_CHARS = 300
# Secrets are redacted in the first MAX_REDACTED_CHARS characters of a text. Only then
# is the text cut to MAX_TEXT_CHARS. Cutting first could leave half a secret, which the
# redaction might not recognize.
MAX_REDACTED_CHARS = 2_000


class Sent(msgspec.Struct, frozen=True, gc=False, kw_only=True):
    """Who sent a request, and which service, id and host the request was about.

    The last three fields stay empty if they could not be read from the request.
    """

    # The client's address, or the address of a proxy between the client and us.
    peer: str
    # Method and route, such as ``POST /register``.
    request: str
    name: str = ""
    service_id: str = ""
    host: str = ""


class Refusal(Sent, frozen=True, gc=False, kw_only=True):
    """One write that got an error response."""

    at_ms: int
    code: str
    detail: str


class Warned(Sent, frozen=True, gc=False, kw_only=True):
    """A probable mistake in a request that was accepted anyway.

    Clients repeat their requests, so each warning is kept only once.
    """

    text: str


class Refusals:
    """Keeps the newest ``KEPT`` refusals, and the newest ``KEPT`` warnings."""

    def __init__(self) -> None:
        self._kept: deque[Refusal] = deque(maxlen=KEPT)
        # The time when each warning was last seen; the newest is at the end.
        self._warned = BoundedMap[Warned, int](KEPT)
        # Maps a service id to a pair: the log index of its registration, and the reason
        # why its check was ignored.
        self._ignored = BoundedMap[str, tuple[int, IgnoredCheck]](KEPT)
        self.troubles = ClientTroubles()
        self.tokens = TokenRefusals()

    def __len__(self) -> int:
        return len(self._kept)

    def note(self, refusal: Refusal) -> None:
        """Keep a refusal."""
        self._kept.append(cut(refusal))

    def has_just(self, peer: str, code: str) -> bool:
        """Return True if the newest refusal has this client address and code."""
        last = self._kept[-1] if self._kept else None
        return last is not None and (last.peer, last.code) == (peer, code)

    def latest(self, subject: str = "", limit: int = KEPT) -> list[Refusal]:
        """Return refusals, newest first, optionally for one name, id or host."""
        host = canonical_host(subject)
        of_subject = (
            refusal
            for refusal in reversed(self._kept)
            if not subject
            or subject in (refusal.name, refusal.service_id)
            or canonical_host(refusal.host) == host
        )
        return list(islice(of_subject, limit))

    def warn(self, warned: Warned, at_ms: int) -> bool:
        """Store a warning. Return False if the same warning was already stored."""
        short = cut(warned)
        is_new = self._warned.pop(short, None) is None
        self._warned.put(short, at_ms)
        return is_new

    def warnings(
        self, subjects: Collection[str], limit: int
    ) -> list[tuple[Warned, int]]:
        """Return warnings and their times, the newest first.

        Only warnings about ``subjects`` are returned. A subject is a name, an id, a
        host, or a client's address.
        """
        hosts = {canonical_host(subject) for subject in subjects if subject}
        of_subject = (
            (warned, at_ms)
            for warned, at_ms in reversed(self._warned.items())
            if warned.name in subjects
            or warned.service_id in subjects
            or canonical_host(warned.host) in hosts
            or warned.peer in subjects
        )
        return list(islice(of_subject, limit))

    def note_ignored(self, check: IgnoredCheck, index: int) -> None:
        """Record why a check was ignored.

        ``index`` is the log index at which the check's registration was made.
        """
        self._ignored.put(check.service_id, (index, cut(check)))

    def ignored_checks(self, catalog: Catalog) -> list[IgnoredCheck]:
        """Return the ignored checks of registrations that are still current."""
        return [
            check
            for service_id, (index, check) in self._ignored.items()
            if (found := catalog.registration(service_id))
            and found.generation >> POSITION_BITS <= index
        ]


def cut[E: msgspec.Struct](entry: E) -> E:
    """Return a copy of ``entry`` with its strings shortened and secrets hidden.

    Any string field can contain a secret. For example, a script may send its token in
    place of an id.
    """
    texts = {
        field: redact(value[:MAX_REDACTED_CHARS])[:MAX_TEXT_CHARS]
        for field, value in msgspec.structs.asdict(entry).items()
        if isinstance(value, str)
    }
    return msgspec.structs.replace(entry, **texts)
