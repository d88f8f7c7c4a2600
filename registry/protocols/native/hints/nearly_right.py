"""Corrects small, unambiguous mistakes in requests.

Before a request is routed, mistakes with only one meaning are corrected: a slash or
blanks at the end of the path, and options in another spelling.
"""

from collections.abc import Sequence
from typing import NamedTuple, cast

from aiohttp import web
from aiohttp.typedefs import Handler
from multidict import MultiDict, MultiMapping
from yarl import URL

from registry.errors import InvalidField
from registry.http.access.pages import READS
from registry.http.reading.known_fields import MAX_SHOWN_CHARS
from registry.http.warnings import warn
from registry.protocols.native.hints.known_options import ALL
from registry.protocols.native.hints.wrong_paths import WITHOUT_CONTENDER

# The trailing slash of this path is not corrected. The docs page has relative
# hyperlinks, which would break if the page were served under `/docs/`.
_PAGE = "/docs/"
# These paths cause a warning: the client may have meant to append a name, as in a
# script with an empty variable.
_LISTS = ("/services/", "/locks/")
_BLANKS = ("%20", "%09", "%0A", "%0a", "%0D", "%0d")


class _Respelled(NamedTuple):
    """An option whose name the client spelled differently from its correct name."""

    sent: str
    # The values that the client also sent under the option's correct name.
    known: Sequence[str]


# The respelled options of a request, by their correct names.
_RESPELLED = web.RequestKey("respelled", dict[str, _Respelled])


def corrected[AnyRequest: web.BaseRequest](request: AnyRequest) -> AnyRequest:
    """Return the corrected request. Call this before anything has used the request."""
    url = request.rel_url
    path = url.raw_path
    right_path = _trimmed_path(path) if path[-1:] == "/" or path[-3:-2] == "%" else path
    if request.method not in READS and WITHOUT_CONTENDER.fullmatch(url.path):
        # The path is `/locks/NAME/`: the client probably meant to append its id, but
        # the id was empty. Do not remove the final slash. That would turn the release
        # of a lock into `DELETE /locks/NAME`, which is the request to break the lock by
        # force.
        return request
    renamed = _renamed(url.query) if url.raw_query_string else None
    if right_path == path and renamed is None:
        return request
    query, respelled = renamed or (url.query, {})
    target = URL.build(path=right_path, encoded=True)
    changed = cast(AnyRequest, request.clone(rel_url=target.with_query(query)))
    changed[_RESPELLED] = respelled
    if path in _LISTS and isinstance(changed, web.Request):
        listed = path.strip("/")
        warn(changed, f"these are all {listed}: for one, its name belongs in the path")
    return changed


def is_right(url: URL) -> bool:
    """True if ``corrected`` would leave a request as it is."""
    return _trimmed_path(url.raw_path) == url.raw_path and _renamed(url.query) is None


def _trimmed_path(path: str) -> str:
    """Return the path without a slash, blanks and line breaks at its end.

    Line breaks occur when a script has read the name from a file or a command.
    """
    if path == _PAGE or path.endswith("//"):
        return path
    path = path.removesuffix("/")
    while path.endswith(_BLANKS):
        path = path[:-3]
    return path or "/"


def _renamed(
    query: MultiMapping[str],
) -> tuple[MultiMapping[str], dict[str, _Respelled]] | None:
    """Return the query with corrected option names, or None if none needs it.

    Also return how the corrected options were originally sent.
    """
    if all(map(ALL.find, query)):
        return None
    changed: MultiDict[str] = MultiDict()
    respelled: dict[str, _Respelled] = {}
    for name, value in query.items():
        meant = None if ALL.find(name) else ALL.meant(name)
        if meant is None or (meant in query and not ALL.is_list(meant)):
            changed.add(name, value)
        else:
            changed.add(meant, value)
            if meant not in respelled:
                respelled[meant] = _Respelled(name, query.getall(meant, ()))
    return (changed, respelled) if respelled else None


@web.middleware
async def leave_out_wrong_values(
    request: web.Request, handler: Handler
) -> web.StreamResponse:
    """Handle a request. If a corrected option is invalid, retry without it.

    ``corrected`` fixes the names of misspelled query options. Earlier releases simply
    ignored such options, whatever their values were. A request that used to succeed
    must not fail now because such a value is invalid. So we drop the option, warn the
    client, and run the handler again. That is safe, because handlers validate all
    values before they act.

    This middleware runs before the permission check, so the retry is checked too. That
    matters because dropping an option can change which permission is needed. For
    example, without ``service``, a request is about all services.
    """
    respelled = request.get(_RESPELLED)
    while respelled:
        try:
            return await handler(request)
        except InvalidField as error:
            option, url = error.field, request.rel_url
            wrong = respelled.pop(option, None)
            if wrong is None or request.body_exists:
                raise
            shown = wrong.sent[:MAX_SHOWN_CHARS]
            warn(request, f"{shown} has no effect: {error.detail}")
            rest = [
                (name, value) for name, value in url.query.items() if name != option
            ]
            rest += [(option, value) for value in wrong.known]
            request = request.clone(rel_url=url.with_query(rest))
    return await handler(request)
