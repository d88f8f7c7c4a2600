"""`GET /`: the console, a page that shows the cluster live, and changes it.

The page uses the public API, with the rights of the person who looks at it. Its files
hold nothing of the catalog. It loads nothing from elsewhere; its security policy
forbids that to the browser, too, in case the name of a service contains HTML.
"""

import hashlib
import html
from importlib import resources
from pathlib import PurePath

import orjson
from aiohttp import web
from aiohttp.typedefs import Handler

from registry.catalog.causes.cause_texts import BEFORE
from registry.catalog.causes.cause_wording import REWORDINGS
from registry.errors import NotFound
from registry.http.answers import is_unchanged

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; "
    "img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
)
# Path -> file and type.
FILES = {
    "/": ("index.html", "text/html"),
    "/page.css": ("page.css", "text/css"),
    "/page.js": ("page.js", "text/javascript"),
    "/stream.js": ("stream.js", "text/javascript"),
}


# Folders whose files are at /page/NAME: the views, and the libraries that they use.
FOLDERS = ("page", "libraries")
_TYPES = {".js": "text/javascript", ".css": "text/css", ".txt": "text/plain"}
# The wording of causes goes into this script. With a file of its own, the page would
# not load through a load balancer while older replicas lack that file.
_WORDS = "/page/words.js"
_WORDING_PLACEHOLDER = b"{ /* wording of causes */ }"
# The page itself holds the name of the datacenter, so that the login can show it.
_DATACENTER_PLACEHOLDER = b"{datacenter}"


class Console:
    """The page's files, read once."""

    def __init__(self, datacenter: str) -> None:
        assets = resources.files("registry.console") / "assets"
        # Path -> content and type.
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
        script, kind = self._files[_WORDS]
        wording = orjson.dumps({"rewordings": REWORDINGS, "before": BEFORE})
        self._files[_WORDS] = script.replace(_WORDING_PLACEHOLDER, wording), kind

    def handlers(self) -> dict[str, Handler]:
        """Return the handler of each operation."""
        return {f"GET {path}": self.file for path in (*FILES, "/page/{file}")}

    async def file(self, request: web.Request) -> web.Response:
        """Return one of the files."""
        found = self._files.get(request.path)
        if found is None:
            raise NotFound("the page has no such file")
        return file_response(request, *found)


def file_response(request: web.Request, body: bytes, kind: str) -> web.Response:
    """Return a file. Browsers check at each use whether their copy is still valid."""
    headers = {
        "Cache-Control": "no-cache",
        "Content-Security-Policy": POLICY,
        "ETag": f'"{hashlib.blake2b(body, digest_size=8).hexdigest()}"',
        "Referrer-Policy": "no-referrer",
        "X-Content-Type-Options": "nosniff",
    }
    if is_unchanged(request.headers.get("If-None-Match"), headers["ETag"]):
        return web.Response(status=304, headers=headers)
    # JSON is always UTF-8.
    charset = "utf-8" if kind.startswith("text/") else None
    return web.Response(body=body, headers=headers, content_type=kind, charset=charset)
