"""Finds out which client sends a request, and what it may do.

Without a file of tokens, every client may register and read services. Only clients on
this machine may do more. With such a file, every client needs a token or a certificate,
except on the socket in the data directory: the directory's permissions protect it.
"""

import base64
from collections.abc import Iterable
from itertools import islice

from registry.errors import LocalOnly, NotPermitted, TokenRequired, UnknownToken
from registry.http.access.grants import EVERY, Grant, Right
from registry.http.access.token_file import Tokens
from registry.http.request import Caller

LOCAL = Grant("this machine", {}, is_admin=True)
MAX_TOKEN_CHARS = 1_000
_AROUND = " \t\"'"
SEND_ONE = "send a token as 'Authorization: Bearer TOKEN'"
# A refusal names at most this many services in its advice.
MAX_ADVISED = 10


class Gate:
    """Invariant: ``tokens`` is the content of the file when it was last valid."""

    def __init__(self, tokens: Tokens | None = None) -> None:
        """``tokens``: None if clients need none."""
        self.tokens = tokens

    @property
    def is_open(self) -> bool:
        """Return True if clients need no token."""
        return self.tokens is None

    def admit(self, caller: Caller, authorization: str | None) -> Grant | None:
        """Return what the client may do; None: only what needs no token.

        Raises TokenRequired or UnknownToken.
        """
        if caller.is_by_socket:
            return LOCAL
        tokens = self.tokens
        if tokens is None:
            return LOCAL if caller.is_local else None
        token = token_of(authorization or "")
        # The header may be meant for a proxy, and the certificate for the registry.
        found = tokens.of_token(token) or tokens.of_certificate(caller.names)
        if found is not None:
            return found
        if token:
            raise UnknownToken(
                "the registry does not know this token; it may have been removed"
            )
        if authorization:
            raise UnknownToken(f"the header Authorization has no token: {SEND_ONE}")
        if caller.names:
            names = ", ".join(islice(caller.names, MAX_ADVISED))
            raise TokenRequired(
                f"the tokens file has no entry for your certificate ({names}): add"
                f" one, or {SEND_ONE}"
            )
        raise TokenRequired(SEND_ONE)


def demand(
    grant: Grant | None, right: Right, *services: str, is_local: bool = False
) -> None:
    """Raise NotPermitted or LocalOnly unless this is permitted for all services.

    ``is_local``: without tokens it is only permitted from this machine.
    """
    if grant is None:
        if is_local:
            raise LocalOnly(
                "without tokens, this is only possible from the machine, container or"
                " pod in which the replica runs: do it there, or set up tokens"
            )
        return
    refused = [name for name in services if not grant.allows(right, name)]
    if refused:
        detail = _missing(grant, right, list(dict.fromkeys(refused)))
        raise NotPermitted(f"the client {grant.name!r} {detail}")


def demand_for_found(grant: Grant | None, right: Right, *services: str) -> None:
    """As ``demand``, for services that the client has not named itself.

    The refusal names only those that the client may discover.
    """
    if grant is None or all(grant.allows(right, name) for name in services):
        return
    demand(grant, right, *(s for s in services if grant.allows(Right.DISCOVER, s)))
    raise NotPermitted(
        f"the client {grant.name!r} may not do this for a service that it may not"
        f" discover: it needs that service in {right} in the tokens file"
    )


def _missing(grant: Grant, right: Right, services: list[str]) -> str:
    """Return what the client's entry lacks, as the line that the entry needs."""
    if right is Right.ADMIN:
        return "needs admin = true in the tokens file"
    if right is Right.BACKUP:
        return (
            "needs backup = true in the tokens file; `registry token create --backup`"
            " makes a token for backups"
        )
    missing, present = services[:MAX_ADVISED], grant.services.get(right, ())
    what = " and ".join(missing)
    if EVERY in services:
        missing, present, what = [EVERY], (), "all services"
    # The advised line replaces the present one, so it repeats its services.
    entry = f"{right} = [{_quoted([*present, *missing])}]"
    if len(present) > MAX_ADVISED:
        entry = f"also {_quoted(missing)} in {right}"
    return f"may not do this for {what}: it needs {entry} in the tokens file"


def _quoted(names: Iterable[str]) -> str:
    return ", ".join(f'"{name}"' for name in names)


def token_of(authorization: str) -> str:
    """Return the token in a header: after Bearer, alone, or in the login of Basic.

    Browsers can only send the latter, with the token as the password; ``curl --user
    TOKEN:`` sends it as the user. Empty if there is no token.
    """
    scheme, _, value = authorization.strip().partition(" ")
    value = value.strip(_AROUND)  # Scripts take over the quotes of an env file.
    if max(len(scheme), len(value)) > MAX_TOKEN_CHARS:
        return ""
    match scheme.lower().rstrip(":"):
        case "bearer" | "token":
            return value
        case "basic":
            try:
                pair = base64.b64decode(value, validate=True).decode()
            except ValueError:  # Not base64, or not text.
                return ""
            user, _, password = pair.partition(":")
            return password or user
    return "" if value else scheme
