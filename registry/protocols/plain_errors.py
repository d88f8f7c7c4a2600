"""Errors as one line of plain text, for protocols whose clients know no other form."""

from aiohttp import web

from registry.errors import MethodNotAllowed, RegistryError
from registry.support.wording.visible import visible

# The response header with our stable error code, which the plain text does not include.
CODE_HEADER = "X-Registry-Code"
MAX_SHOWN_CHARS = 100


def plain_error(error: RegistryError, status: int, text: str) -> web.Response:
    """Return the response for an error, with the protocol's status and text."""
    headers = {CODE_HEADER: error.code, "X-Content-Type-Options": "nosniff"}
    if isinstance(error, MethodNotAllowed):
        headers["Allow"] = ", ".join(error.allow)
    if error.retry_after_s is not None:
        headers["Retry-After"] = str(error.retry_after_s)
    return web.Response(
        status=status,
        body=text.encode("utf-8", "backslashreplace"),
        content_type="text/plain",
        charset="utf-8",
        headers=headers,
    )


def shown(text: str) -> str:
    """Format a client's text for an error message: short, printable and quoted."""
    return f'"{visible(text[:MAX_SHOWN_CHARS])}"'
