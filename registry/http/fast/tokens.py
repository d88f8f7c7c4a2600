"""Requests with a token that the fast path may answer.

The guard registers each read that it has permitted (``learn``). The same header may
then send the same request again, until the tokens change. All other requests take the
ordinary way, where the guard decides.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from aiohttp import web

from registry.http.access.gate import Gate, token_of
from registry.http.access.grants import Grant
from registry.http.access.token_file import Tokens
from registry.http.fast.parser import PlainRequest

# Beyond this size, all headers and targets are forgotten and learned again.
MAX_BYTES = 64 * 1024 * 1024
# What a header or a target costs in addition to its bytes, about.
ENTRY_BYTES = 200


@dataclass(slots=True)
class _Known:
    """What one Authorization header was permitted."""

    grant: Grant
    targets: set[bytes] = field(default_factory=set)


class KnownTokens:
    """Invariant: all that is known was permitted by the tokens of ``_judged_by``, and
    each header by the token in it.
    """

    def __init__(
        self, gate: Gate, may_write: Callable[[Grant, PlainRequest], bool]
    ) -> None:
        """``may_write`` judges all requests but GETs; False leaves one to the guard."""
        self._gate = gate
        self._may_write = may_write
        self._judged_by: Tokens | None = None
        self._known: dict[bytes, _Known] = {}
        # The approximate size of all headers and targets.
        self.size_bytes = 0

    def learn(self, request: web.Request, grant: Grant) -> None:
        """Remember a read that was permitted."""
        if grant.rate_limit is not None:
            return  # The guard must count each of its requests.
        self._forget_if_changed()
        authorization = request.headers.get("Authorization", "")
        # It may have been let in by the socket, a certificate or former tokens instead.
        if (
            self._judged_by is None
            or self._judged_by.of_token(token_of(authorization)) is not grant
        ):
            return
        header = authorization.encode("utf-8", "surrogateescape")
        target = request.raw_path.encode("utf-8", "surrogateescape")
        known = self._known.get(header)
        if known is not None and target in known.targets:
            return
        size_bytes = len(header) + len(target) + 2 * ENTRY_BYTES
        if self.size_bytes + size_bytes > MAX_BYTES:
            self._forget()
        self.size_bytes += size_bytes
        self._known.setdefault(header, _Known(grant)).targets.add(target)

    def permit(self, requests: list[PlainRequest]) -> bool:
        """Return True if all of these are known to be permitted."""
        self._forget_if_changed()
        # Each read comes here, so it makes no generator and no further call.
        for request in requests:
            known = self._known.get(request.authorization or b"")
            if known is None:
                return False
            if request.method == b"GET":
                if request.target not in known.targets:
                    return False
            elif not self._may_write(known.grant, request):
                return False
        return True

    def _forget_if_changed(self) -> None:
        if self._judged_by is not self._gate.tokens:
            self._judged_by = self._gate.tokens
            self._forget()

    def _forget(self) -> None:
        self._known.clear()
        self.size_bytes = 0
