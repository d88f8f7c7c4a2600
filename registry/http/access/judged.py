"""Authorizes a request again after it has waited.

While a request waits, its token may expire or lose permissions. The request must not
continue with the permissions that it began with.

Reads are covered automatically: ``Guard`` authorizes a read again before it responds,
and ``Watchers`` wakes a waiting read if its client's permissions have changed. The
handler of any other request must call ``judge_again`` after it has waited.
"""

from collections.abc import Callable

import msgspec
from aiohttp import web

from registry.http.access.gate import Gate
from registry.http.access.grants import Grant
from registry.http.access.token_file import Tokens
from registry.http.request import Request


class Judged(msgspec.Struct):
    """The result of authorizing a request, and what is needed to do so again."""

    grant: Grant | None
    gate: Gate
    # The value of ``Gate.tokens`` when the grant was given.
    tokens: Tokens | None
    # Authorizes the request again: returns the current grant, or raises the refusal.
    again: Callable[[Request], Grant | None]
    # If the path has a registration's id: the service of that registration.
    service: str = ""
    # The full id of the registration in the path. The path itself may have a short id.
    service_id: str = ""


JUDGED = web.RequestKey("judged", Judged)


def judge_again(request: Request, *, may_have_expired: bool = False) -> bool:
    """Authorize a request again. Return True if its permissions have changed.

    Later calls of ``permit`` use the new permissions. Raises if the request is no
    longer allowed. The check is nearly free unless the tokens have changed.
    """
    if (judged := request.get(JUDGED)) is None:
        return False
    tokens, former = judged.gate.tokens, judged.grant
    if tokens is judged.tokens and not may_have_expired:
        return False
    judged.grant, judged.tokens = judged.again(request), tokens
    return _permissions(judged.grant) != _permissions(former)


def _permissions(grant: Grant | None) -> object:
    return grant and (grant.is_admin, grant.services)
