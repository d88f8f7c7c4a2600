"""Who the client of a stream is, and which services it may discover."""

from math import ceil

from registry.errors import NotPermitted, RegistryError, TooManyRequests
from registry.http.access.audit import Audit
from registry.http.access.gate import Caller, Gate
from registry.http.access.grants import Grant, Right


class Access:
    """Of one stream. Each refusal is a line of the audit log."""

    def __init__(
        self, gate: Gate, audit: Audit, caller: Caller, method: str, authorization: str
    ) -> None:
        self._gate = gate
        self._audit = audit
        self._caller = caller
        self._method = method
        self._authorization = authorization
        self._tokens = gate.tokens
        self._grant: Grant | None = None

    @property
    def is_outdated(self) -> bool:
        """True if the file of tokens was read again since ``admit``."""
        return self._gate.tokens is not self._tokens

    def admit(self) -> bool:
        """Return True if the rights have changed. Raises like ``Gate.admit``."""
        self._tokens, former = self._gate.tokens, self._grant
        try:
            self._grant = self._gate.admit(self._caller, self._authorization or None)
        except RegistryError as error:
            self._refuse(error.code)
            raise
        return _rights(former) != _rights(self._grant)

    def count(self, now_s: float) -> None:
        """Count the stream as one request of its token. Raises TooManyRequests."""
        grant = self._grant
        if grant is None or (limit := grant.rate_limit) is None:
            return
        if wait_s := limit.wait_s(now_s):
            self._refuse(TooManyRequests.code)
            raise TooManyRequests(
                f"{grant.name} may send {limit.per_second:g} requests per second",
                retry_after_s=ceil(wait_s),
            )

    def allows(self, service: str) -> bool:
        return self._grant is None or self._grant.allows(Right.DISCOVER, service)

    def refuse(self, service: str) -> None:
        """Note that the client has asked for a service that it may not discover."""
        self._refuse(NotPermitted.code, service)

    def _refuse(self, code: str, service: str = "") -> None:
        client = "" if self._grant is None else self._grant.name
        self._audit.refused_call(
            self._caller.address, self._method, client, code, service
        )


def _rights(grant: Grant | None) -> object:
    return grant and (grant.is_admin, grant.services.get(Right.DISCOVER))
