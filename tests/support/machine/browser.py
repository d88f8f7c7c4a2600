"""A headless Chromium, steered by its DevTools protocol over loopback."""

import asyncio
import atexit
import base64
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from tempfile import mkdtemp
from typing import Any

from aiohttp import ClientSession, ClientWebSocketResponse

from tests.support.processes.waiting import wait_for

# The headless shell is the same engine without the windows, at a fraction of the cost.
NAMES = (
    "chromium-headless-shell",
    "chromium",
    "chromium-browser",
    "google-chrome",
    "chrome",
)
STARTS_WITHIN_S = 40.0
SEEN_WITHIN_S = 20.0
# Name -> code. Other keys are letters.
KEYS = {
    "Backspace": 8,
    "Tab": 9,
    "Enter": 13,
    "Escape": 27,
    " ": 32,
    "End": 35,
    "Home": 36,
    "ArrowLeft": 37,
    "ArrowUp": 38,
    "ArrowRight": 39,
    "ArrowDown": 40,
    "Delete": 46,
}
_TEXTS = {"Enter": "\r", " ": " "}
SHIFT, CONTROL = 8, 2
# Leads to this machine, but is no loopback name.
ALIAS = "registry.test"
QUIET = (
    "--headless=new",
    "--remote-debugging-port=0",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    # It drops a key such as Home that comes just as a scroll animation ends.
    "--disable-smooth-scrolling",
    # It must connect to the page's server only.
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--no-default-browser-check",
    f"--host-resolver-rules=MAP {ALIAS} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)
# Returns the middle of an element. A live page may move it before the click arrives, so
# mouse events that reach another element are swallowed until `endAiming` is called.
_AIM = """element => {
  if (!element) return null;
  element.scrollIntoView({block: 'center', behavior: 'instant'});
  const aiming = new AbortController();
  let isHit = true;
  for (const kind of ['pointerdown', 'mousedown', 'pointerup', 'mouseup', 'click']) {
    addEventListener(kind, event => {
      isHit &&= event.composedPath().includes(element);
      if (!isHit) { event.preventDefault(); event.stopImmediatePropagation(); }
      if (kind == 'click') aiming.abort();
    }, {capture: true, signal: aiming.signal});
  }
  window.endAiming = () => { aiming.abort(); return isHit; };
  const box = element.getBoundingClientRect();
  return {x: box.x + box.width / 2, y: box.y + box.height / 2};
}"""


def program() -> str | None:
    """Return where the browser is; None: there is none."""
    return next(filter(None, map(shutil.which, NAMES)), None)


class Page:
    """One tab."""

    def __init__(self, socket: ClientWebSocketResponse) -> None:
        self._socket = socket
        self._numbers = itertools.count(1)
        # What the browser did not like: errors, refused sources.
        self.complaints: list[str] = []

    async def call(self, method: str, **params: object) -> dict[str, Any]:
        """Call one method of the protocol."""
        number = next(self._numbers)
        await self._socket.send_json({"id": number, "method": method, "params": params})
        while True:
            message = await self._socket.receive_json()
            if message.get("id") == number:
                assert "error" not in message, message
                result: dict[str, Any] = message["result"]
                return result
            self._hear(message)

    def _hear(self, message: dict[str, Any]) -> None:
        # A late answer has no method: its caller has given up.
        if message.get("method") == "Runtime.exceptionThrown":
            self.complaints.append(str(message["params"]["exceptionDetails"]))
        if message.get("method") == "Log.entryAdded":
            entry = message["params"]["entry"]
            if entry["level"] == "error":
                self.complaints.append(f"{entry['text']} {entry.get('url', '')}")

    async def open(self, url: str) -> None:
        """Go to an address."""
        for domain in ("Runtime", "Log", "Page"):
            await self.call(f"{domain}.enable")
        await self.call("Page.navigate", url=url)
        loaded = "document.readyState == 'complete'"
        await self.until(f"location.protocol == 'http:' && {loaded}")

    async def tell(self, expression: str) -> Any:
        """Return the value of an expression in the page, also that of a promise."""
        asked = {"expression": expression, "returnByValue": True, "awaitPromise": True}
        answer = await self.call("Runtime.evaluate", **asked)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    async def until(self, expression: str) -> None:
        """Wait until an expression is true in the page.

        An error counts as "not yet": while a page loads, it has no body.
        """
        failure: AssertionError | None = None
        try:
            async with asyncio.timeout(SEEN_WITHIN_S):
                while True:
                    try:
                        if await self.tell(f"Boolean({expression})"):
                            return
                        failure = None
                    except AssertionError as error:
                        failure = error
                    await asyncio.sleep(0.02)
        except TimeoutError:
            text = await self.tell("document.body?.innerText")
            raise AssertionError(f"{expression} is not true of:\n{text}") from failure

    async def click(self, selector: str, text: str = "") -> None:
        """Click with the mouse on the first element that is found and has this text."""
        fits = f"e.checkVisibility() && e.textContent.includes({json.dumps(text)})"
        found = (
            f"[...document.querySelectorAll({json.dumps(selector)})].find(e => {fits})"
        )
        async with asyncio.timeout(SEEN_WITHIN_S):
            while not await self._hit(found):
                await asyncio.sleep(0.02)

    async def _hit(self, found: str) -> bool:
        """Click once. False if the element has moved: then the page gets no click."""
        await self.until(f"{found} && !{found}.disabled")
        at = await self.tell(f"({_AIM})({found})")
        if at is None:
            return False
        for kind in ("mousePressed", "mouseReleased"):
            await self.call(
                "Input.dispatchMouseEvent", type=kind, button="left", clickCount=1, **at
            )
        # A click may lead to another document, which has no such function.
        try:
            return bool(await self.tell("window.endAiming?.() ?? true"))
        except AssertionError as error:
            if not re.search("navigated or closed|context was destroyed", str(error)):
                raise
            return True

    async def write(self, text: str, into: str = "") -> None:
        """Type into the focused field, or replace what is in another one."""
        if into:
            await self.click(into)
            await self.tell("document.activeElement.select?.()")
        await self.call("Input.insertText", text=text)

    async def press(self, key: str, modifiers: int = 0) -> None:
        """Press one key."""
        code = KEYS.get(key) or ord(key.upper())
        text = _TEXTS.get(key, "" if key in KEYS or modifiers & CONTROL else key)
        about = {"key": key, "modifiers": modifiers, "windowsVirtualKeyCode": code}
        await self.call("Input.dispatchKeyEvent", type="keyDown", text=text, **about)
        await self.call("Input.dispatchKeyEvent", type="keyUp", **about)

    async def look(self, *, width: int, height: int, dark: bool = False) -> None:
        """Take a size, and a preference for dark or light."""
        size = {"width": width, "height": height, "deviceScaleFactor": 1}
        await self.call(
            "Emulation.setDeviceMetricsOverride", mobile=width < 500, **size
        )
        scheme = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        await self.call("Emulation.setEmulatedMedia", features=[scheme])

    async def screenshot(self) -> bytes:
        """Return what is seen as PNG."""
        answer = await self.call("Page.captureScreenshot", format="png")
        return base64.b64decode(answer["data"])


@asynccontextmanager
async def browsing() -> AsyncIterator[Page]:
    """Open an empty tab that shares no cookies, storage or cache with any other."""
    port = await asyncio.to_thread(_browser.port)
    async with ClientSession() as session:
        async with session.get(f"http://127.0.0.1:{port}/json/version") as answer:
            url = (await answer.json())["webSocketDebuggerUrl"]
        async with session.ws_connect(url) as control:
            call = Page(control).call
            context = await call("Target.createBrowserContext", disposeOnDetach=True)
            tab = await call("Target.createTarget", url="about:blank", **context)
            url = f"ws://127.0.0.1:{port}/devtools/page/{tab['targetId']}"
            async with session.ws_connect(url, max_msg_size=0) as socket:
                yield Page(socket)
            await call("Target.disposeBrowserContext", **context)


class _Browser:
    """The browser of this process. A start costs more than most tests of the page."""

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._folder = ""

    def port(self) -> int:
        """Start it unless it runs; return the port of its DevTools."""
        if self._process is None or self._process.poll() is not None:
            self._start()
        return wait_for(self._port, "the browser", deadline_s=STARTS_WITHIN_S)

    def _start(self) -> None:
        self.end()
        found = program()
        assert found is not None, f"none of {', '.join(NAMES)} is on PATH"
        self._folder = mkdtemp(prefix="browser-")
        # Its sandbox needs another user than root; we load nothing but our own page.
        own = ["--no-sandbox"] if os.geteuid() == 0 else []
        self._process = subprocess.Popen(
            (found, *QUIET, *own, f"--user-data-dir={self._folder}", "about:blank"),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,  # The program may be a script that starts the browser.
        )

    def _port(self) -> int | None:
        assert self._process.poll() is None, "the browser has ended"
        return _told_port(self._folder) or None

    def end(self) -> None:
        if self._process is not None:
            with suppress(ProcessLookupError):
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait(STARTS_WITHIN_S)
            shutil.rmtree(self._folder, ignore_errors=True)


_browser = _Browser()
atexit.register(_browser.end)


def _told_port(folder: str) -> int:
    """Return what the browser has written down, once it is whole; else 0."""
    file = Path(folder) / "DevToolsActivePort"
    number, line_end, _ = (file.read_text() if file.exists() else "").partition("\n")
    return int(number) if line_end else 0
