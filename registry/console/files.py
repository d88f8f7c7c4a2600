"""`GET /`: the console, a page that shows the cluster live, and changes it.

The page uses the public API, with the permissions of its user. Its files contain no
catalog data. It loads nothing from other origins, and its Content-Security-Policy
enforces that, in case the name of a service contains HTML. The only exception is that
the page may call the OpenID providers at which people log in.
"""

import hashlib
import html
from collections.abc import Sequence
from importlib import resources
from pathlib import PurePath

import orjson
from aiohttp import web

from registry.diagnosis.replica_rules import BEHIND_ENTRIES, HEARD_WITHIN_MS
from registry.errors import NotFound
from registry.http.answers import is_unchanged
from registry.routing.policies.document import full
from registry.state.catalog.causes.cause_texts import BEFORE
from registry.state.catalog.causes.cause_wording import IN_THE_PAST, REWORDINGS
from registry.state.catalog.policies.policy import DEFAULT
from registry.state.locks.limits import ELECTION_PREFIX, MAX_TTL_S
from registry.support.names.labels import LABEL_NAMES
from registry.wire.login import MAX_TOKEN_CHARS
from registry.wire.states import MAX_NAMED_CALLERS

_CONNECT = "connect-src 'self'"
POLICY = (
    f"default-src 'none'; script-src 'self'; style-src 'self'; {_CONNECT}; "
    "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
# Maps each URL path to its file and content type.
FILES = {
    "/": ("index.html", "text/html"),
    "/page.css": ("page.css", "text/css"),
    "/page.js": ("page.js", "text/javascript"),
    "/stream.js": ("stream.js", "text/javascript"),
}


# The files in these folders are served at /page/NAME. They are the console's views, and
# the libraries that the views use.
FOLDERS = ("page", "libraries")
_TYPES = {".js": "text/javascript", ".css": "text/css", ".txt": "text/plain"}
# These Python values are inserted into each script that needs them. We do not serve
# them as one shared JavaScript module: behind a load balancer, the browser could fetch
# that module from an older replica, and that replica could lack the module or one of
# its exports.
_SHARED_VALUES = {
    "/page/cluster.js": {"SILENT_MS": HEARD_WITHIN_MS, "BEHIND": BEHIND_ENTRIES},
    "/page/locks.js": {"ELECTION": ELECTION_PREFIX, "MAX_TTL_S": MAX_TTL_S},
    "/page/oidc.js": {"MAX_TOKEN_CHARS": MAX_TOKEN_CHARS},
    "/page/policytext.js": full(DEFAULT),
    "/page/problems.js": {"MAX_NAMED": MAX_NAMED_CALLERS, "IN_THE_PAST": IN_THE_PAST},
    "/page/words.js": {
        "labels": LABEL_NAMES,
        "rewordings": REWORDINGS,
        "before": BEFORE,
    },
}
_VALUES_PLACEHOLDER = b"/* from files.py */ {}"
# The datacenter's name is inserted into the HTML, so that users see the name before
# they log in.
_DATACENTER_PLACEHOLDER = b"{datacenter}"


class Console:
    """The files of the web console, which are read only once."""

    def __init__(self, datacenter: str) -> None:
        assets = resources.files("registry.console") / "assets"
        # Maps each URL path to its content and content type.
        self._files = {
            path: ((assets / name).read_bytes(), kind)
            for path, (name, kind) in FILES.items()
        }
        for file in (file for name in FOLDERS for file in (assets / name).iterdir()):
            if (kind := _TYPES.get(PurePath(file.name).suffix)) is not None:
                self._files[f"/page/{file.name}"] = file.read_bytes(), kind
        page, kind = self._files["/"]
        name = html.escape(datacenter).encode()
        self._files["/"] = page.replace(_DATACENTER_PLACEHOLDER, name), kind
        for path, values in _SHARED_VALUES.items():
            script, kind = self._files[path]
            filled = script.replace(_VALUES_PLACEHOLDER, orjson.dumps(values))
            self._files[path] = filled, kind

    def file(self, request: web.Request, origins: Sequence[str]) -> web.Response:
        """Return one of the console's files.

        ``origins`` are the other sites that the console may call.
        """
        found = self._files.get(request.path)
        if found is None:
            raise NotFound("the page has no such file")
        sources = " ".join((_CONNECT, *origins))
        return file_response(request, *found, POLICY.replace(_CONNECT, sources))


def file_response(
    request: web.Request, body: bytes, kind: str, policy: str = POLICY
) -> web.Response:
    """Respond with a file. Browsers revalidate their cached file at each use."""
    headers = {
        "Cache-Control": "no-cache",
        "Content-Security-Policy": policy,
        "ETag": f'"{hashlib.blake2b(body, digest_size=8).hexdigest()}"',
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
    }
    if is_unchanged(request.headers.get("If-None-Match"), headers["ETag"]):
        return web.Response(status=304, headers=headers)
    # Name a charset only for text types. JSON needs none, because it is always UTF-8.
    charset = "utf-8" if kind.startswith("text/") else None
    return web.Response(body=body, headers=headers, content_type=kind, charset=charset)
