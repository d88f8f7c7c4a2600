"""Sends a person to their browser, and waits for the issuer's response.

The issuer redirects the browser to a port on localhost. If the command and the browser
run on different machines, the browser cannot load that localhost URL. The person then
pastes the URL into the terminal instead.
"""

import os
import sys
import webbrowser
from collections.abc import Callable
from contextlib import ExitStack, suppress
from http.server import BaseHTTPRequestHandler
from queue import Empty, Queue
from socketserver import ThreadingTCPServer
from threading import Thread
from urllib.parse import parse_qsl

from registry.commands.failures import CommandFailed
from registry.commands.printing.output import note

# The port is fixed, as some issuers compare it with the registered redirect URI.
PORT = 8765
REDIRECT_URI = f"http://localhost:{PORT}/callback"
WAIT_S = 600
MAX_LINE_BYTES = 16 * 1024
_PAGE = b"You can close this tab. The result of your login is in the terminal.\n"


class _Listener(ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    responses: Queue[dict[str, str]]

    def handle_error(self, *_: object) -> None:
        """Ignore errors: browsers open spare connections, and then drop them."""


class _Callback(BaseHTTPRequestHandler):
    server: _Listener
    timeout = 10

    def do_GET(self) -> None:
        if not (response := _response_in(self.path)):
            self.send_error(404)
            return
        self.send_response(200)
        self.send_header("Content-Type", "text/plain")
        self.send_header("Content-Length", str(len(_PAGE)))
        self.end_headers()
        self.wfile.write(_PAGE)
        self.server.responses.put(response)

    def log_message(self, *_: object, **__: object) -> None:
        """Log nothing, as the URL contains the authorization code."""


def response_to(url: str, *, may_open: bool) -> dict[str, str]:
    """Have the person log in at ``url``, and wait for the result.

    After the login, the issuer redirects the browser to REDIRECT_URI. Returns the query
    parameters of that redirect. Raises CommandFailed.
    """
    responses = Queue[dict[str, str]]()
    with ExitStack() as stack:
        try:
            listener = stack.enter_context(_Listener(("127.0.0.1", PORT), _Callback))
        except OSError as error:
            note(
                f"Port {PORT} is not free ({error.strerror}), so you must paste below."
                " Does another `registry login` still wait?"
            )
        else:
            listener.responses = responses
            _start(listener.serve_forever, 0.05)
            stack.callback(listener.shutdown)
        note("Log in with a browser, on any machine:", "", url, "")
        note(
            f"If the browser then fails to load {REDIRECT_URI}, copy that page's whole"
            " address, paste it here, and press Enter."
        )
        _start(_read_pasted, responses)
        if may_open and _has_browser():
            _start(webbrowser.open, url)
        try:
            return responses.get(timeout=WAIT_S)
        except Empty:
            raise CommandFailed(
                f"the login was not finished within {WAIT_S // 60} minutes"
            ) from None


def _has_browser() -> bool:
    """True if a graphical browser can open.

    Without this check, Python may start a text browser in the terminal.
    """
    has_screen = sys.platform == "darwin" or any(
        map(os.getenv, ("DISPLAY", "WAYLAND_DISPLAY"))
    )
    return bool(os.getenv("BROWSER")) or (
        has_screen and not os.getenv("SSH_CONNECTION")
    )


def _read_pasted(responses: Queue[dict[str, str]]) -> None:
    # Read unbuffered, as a thread that is blocked in `sys.stdin` would make Python
    # abort when it exits.
    with suppress(OSError), open(0, "rb", buffering=0, closefd=False) as keyboard:
        while line := keyboard.readline(MAX_LINE_BYTES):
            if response := _response_in(line.decode(errors="replace")):
                responses.put(response)
                return
            if line.strip():
                note(f"That address must begin with {REDIRECT_URI}?")


def _response_in(address: str) -> dict[str, str]:
    """Return the parameters of the redirect, or an empty dict for any other URL."""
    # Shells and terminals put quotes and backslashes into a pasted address.
    text = address.strip().strip("\"'<>").replace("\\", "")
    place, _, query = text.partition("#")[0].partition("?")
    return dict(parse_qsl(query)) if place.endswith("/callback") else {}


def _start(work: Callable[..., object], *arguments: object) -> None:
    Thread(target=work, args=arguments, daemon=True).start()
