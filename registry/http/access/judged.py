"""Keeps a request from outliving its token, or the rights that it began with.

The guard judges a read again before it answers, and ``Watchers`` wakes the clients
whose rights have changed. Any other handler calls ``judge_again`` after a wait.
"""

from collections.abc import Callable

import msgspec
from aiohttp import web

from registry.http.access.gate import Gate
from registry.http.access.grants import Grant
from registry.http.access.token_file import Tokens
from registry.http.request import Request


class Judged(msgspec.Struct):
    """How a request was permitted."""

    grant: Grant | None
    gate: Gate
    # The gate's tokens that gave the grant.
    tokens: Tokens | None
    # Returns the present grant, or raises the refusal.
    again: Callable[[Request], Grant | None]
    # The service of the registration whose id is in the path.
    service: str = ""
    # Its full id; the path may have a short one.
    service_id: str = ""


JUDGED = web.RequestKey("judged", Judged)


def judge_again(request: Request, *, may_have_expired: bool = False) -> bool:
    """Return True if the client has other rights now, which ``permit`` then uses.

    Raises the guard's refusal. It costs next to nothing while no token changes.
    """
    if (judged := request.get(JUDGED)) is None:
        return False
    tokens, former = judged.gate.tokens, judged.grant
    if tokens is judged.tokens and not may_have_expired:
        return False
    judged.grant, judged.tokens = judged.again(request), tokens
    return _rights(judged.grant) != _rights(former)


def _rights(grant: Grant | None) -> object:
    return grant and (grant.is_admin, grant.services)
