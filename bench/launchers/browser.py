"""The installed Chromium, driven by Playwright, for tests and the manual's pictures.

Starting both costs more than most tests, so the tests of a module share them. But each
test has its own event loop, and Playwright's objects work on one loop only. So they
live on a loop in another thread, and `Page` passes each call to that loop.

Playwright is imported late, because `make test` collects modules that import this one.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shutil
from collections.abc import AsyncIterator, Coroutine, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Any

from anyio.from_thread import BlockingPortal, start_blocking_portal

if TYPE_CHECKING:
    from playwright import async_api as playwright

# The headless shell is the same engine without the windows, at a fraction of the cost.
NAMES = (
    "chromium-headless-shell",
    "chromium",
    "chromium-browser",
    "google-chrome",
    "chrome",
)
SEEN_WITHIN_MS = 20_000
LOOK_EVERY_MS = 50
# Leads to this machine, but is no loopback name.
ALIAS = "registry.test"
OPTIONS = (
    "--disable-gpu",
    # Chromium drops a key such as Home that comes just as a scroll animation ends.
    "--disable-smooth-scrolling",
    # It must connect to the page's server only.
    f"--host-resolver-rules=MAP {ALIAS} 127.0.0.1, MAP localhost 127.0.0.1,"
    " MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
)

_portal: BlockingPortal | None = None
_browser: playwright.Browser | None = None


@contextmanager
def chromium(**variables: str) -> Iterator[None]:
    """Run the browser in which `browsing` opens its tabs, with further variables."""
    from playwright.async_api import async_playwright

    global _portal, _browser
    program = next(filter(None, map(shutil.which, NAMES)), None)
    assert program is not None, f"none of {', '.join(NAMES)} is on PATH"
    with (
        start_blocking_portal() as _portal,
        _portal.wrap_async_context_manager(async_playwright()) as driver,
    ):
        _browser = _portal.call(
            lambda: driver.chromium.launch(
                executable_path=program, args=OPTIONS, env=os.environ | variables
            )
        )
        try:
            yield
        finally:
            _portal.call(_browser.close)
            _browser = None


@asynccontextmanager
async def browsing(
    *, width: int = 800, height: int = 600, **options: Any
) -> AsyncIterator[Page]:
    """Open an empty tab that shares no cookies, storage or cache with any other.

    A narrow tab behaves like a phone. ``options`` go to Playwright's ``new_page``.
    """
    assert _browser is not None, "enter chromium(), or mark the test with `browser`"

    async def new_page() -> Page:
        size = {"width": width, "height": height}
        tab = await _browser.new_page(viewport=size, is_mobile=width < 500, **options)
        return Page(tab)

    page = await _in_thread(new_page())
    try:
        yield page
    finally:
        await _in_thread(page.tab.close())


async def _in_thread(call: Coroutine) -> Any:
    return await asyncio.wrap_future(_portal.start_task_soon(lambda: call))


class Page:
    """One tab. For the rest of Playwright, write ``page.do(page.tab.reload())``."""

    def __init__(self, tab: playwright.Page) -> None:
        self.tab = tab
        # What the browser did not like: errors, refused sources.
        self.complaints: list[str] = []
        tab.set_default_timeout(SEEN_WITHIN_MS)
        tab.on("pageerror", lambda error: self.complaints.append(str(error)))
        tab.on("console", self._note)

    def _note(self, message: playwright.ConsoleMessage) -> None:
        if message.type == "error":
            self.complaints.append(f"{message.text} {message.location['url']}")

    async def do(self, call: Coroutine, awaited: str = "the page") -> Any:
        """Await a call of Playwright. At a time-out, say what the page shows."""
        from playwright.async_api import Error, TimeoutError

        try:
            return await _in_thread(call)
        except TimeoutError as error:
            try:
                text = await _in_thread(self.tab.inner_text("body", timeout=2_000))
            except Error:
                text = "nothing"
            missed = AssertionError(f"{awaited} did not come")
            missed.add_note(f"Complaints: {self.complaints}\nThe page shows:\n{text}")
            raise missed from error

    def _locator(self, selector: str, *texts: str) -> playwright.Locator:
        found = self.tab.locator(selector)
        for text in texts:  # Unlike a pattern, a plain text would match in any case.
            found = found.filter(has_text=re.compile(re.escape(text)))
        return found

    async def open(self, url: str) -> None:
        await self.do(self.tab.goto(url), url)

    async def back(self) -> None:
        await self.do(self.tab.go_back(), "the former page")

    async def resize(self, *, width: int, height: int) -> None:
        await self.do(self.tab.set_viewport_size({"width": width, "height": height}))

    async def click(self, selector: str, *texts: str) -> None:
        """Click on the first visible element that has these texts."""
        found = self._locator(selector, *texts).locator("visible=true").first
        await self.do(found.click(), f"a clickable {selector} {list(texts)}")

    async def focus(self, selector: str) -> None:
        await self.do(self._locator(selector).first.focus(), selector)

    async def write(self, text: str, into: str = "") -> None:
        """Type into the focused field, or replace what is in another one."""
        if into:
            await self.click(into)
            await self.do(self._locator(into).first.fill(text), f"an editable {into}")
        else:
            await self.do(self.tab.keyboard.insert_text(text))

    async def press(self, key: str) -> None:
        await self.do(self.tab.keyboard.press(key))

    async def until_has(self, selector: str, *texts: str) -> None:
        """Wait for an element that has all of these texts."""
        call = self._locator(selector, *texts).first.wait_for(state="attached")
        await self.do(call, f"{selector} {list(texts)}")

    async def until_gone(self, selector: str, *texts: str) -> None:
        call = self._locator(selector, *texts).first.wait_for(state="detached")
        await self.do(call, f"the end of {selector} {list(texts)}")

    async def until_shows(self, *texts: str, within: str = "body") -> None:
        """Wait until an element shows all of these texts. Hidden text is ignored."""
        has_all = f"{json.dumps(texts)}.every(text => e.innerText.includes(text))"
        found = f"[...document.querySelectorAll({json.dumps(within)})]"
        await self.until(f"{found}.some(e => {has_all})", f"{list(texts)} in {within}")

    async def until(self, expression: str, awaited: str = "") -> None:
        """Wait until JavaScript is true. An error in it counts as "not yet"."""
        check = f"() => {{ try {{ return Boolean({expression}) }} catch {{}} }}"
        call = self.tab.wait_for_function(check, polling=LOOK_EVERY_MS)
        await self.do(call, awaited or expression)

    async def has(self, selector: str, *texts: str) -> bool:
        """Return whether an element has all of these texts now."""
        return await self.do(self._locator(selector, *texts).count()) > 0

    async def text(self, selector: str = "body") -> str:
        """Return the text that an element shows now."""
        return await self.do(self._locator(selector).first.inner_text(), selector)

    async def tell(self, script: str) -> Any:
        """Return the value of JavaScript, also that of a promise."""
        # Playwright itself would call a value that is a function, as in `fetch = …`.
        return await self.do(self.tab.evaluate("script => (0, eval)(script)", script))
