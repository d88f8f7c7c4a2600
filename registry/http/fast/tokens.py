"""Requests with a token that the fast path may answer.

The guard registers each read that it has permitted (``learn``). The same header may
then send the same request again, until the tokens change. All other requests take the
ordinary way, where the guard decides.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

from aiohttp import web

from registry.http.access.gate import Gate, token_of
from registry.http.access.grants import Grant, Right
from registry.http.access.token_file import Tokens
from registry.http.fast.parser import PlainRequest

# Of all that is known. Beyond it everything is forgotten and learned again.
MAX_BYTES = 64 * 1024 * 1024
# What a header or a target costs in addition to its bytes, about.
ENTRY_BYTES = 200
_HEARTBEAT = b"/heartbeat/"


@dataclass(slots=True)
class _Known:
    """What one Authorization header was permitted."""

    grant: Grant
    targets: set[bytes] = field(default_factory=set)


class KnownTokens:
    """Invariant: all that is known was permitted by the tokens of ``_judged_by``, and
    each header by the token in it.
    """

    def __init__(self, gate: Gate, name_of: Callable[[str], str | None]) -> None:
        """``name_of`` returns the service that a registration's id belongs to."""
        self._gate = gate
        self._name_of = name_of
        self._judged_by: Tokens | None = None
        self._known: dict[bytes, _Known] = {}
        # Of all that is known, about.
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
            elif not self._may_write(known, request):
                return False
        return True

    def _may_write(self, known: _Known, request: PlainRequest) -> bool:
        if not request.target.startswith(_HEARTBEAT):
            return False  # The body names the service, so the handler decides.
        name = self._name_of(request.target[len(_HEARTBEAT) :].decode("latin-1"))
        return name is not None and known.grant.allows(Right.REGISTER, name)

    def _forget_if_changed(self) -> None:
        if self._judged_by is not self._gate.tokens:
            self._judged_by = self._gate.tokens
            self._forget()

    def _forget(self) -> None:
        self._known.clear()
        self.size_bytes = 0
