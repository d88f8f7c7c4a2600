"""A person reads and changes values, in a browser."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from urllib.parse import quote

import pytest
from aiohttp import test_utils, web

from bench.launchers.browser import ALIAS, Page, browsing
from registry.errors import Overloaded
from tests.support.api.crowds import serving
from tests.support.api.harness import Harness
from tests.support.api.key_store import SECRET, gate_with, put, session
from tests.support.api.tokens import TOKENS, by

pytestmark = pytest.mark.browser

TEAM = 'write_keys = ["app/*"]\nread_keys = ["shared/*"]'
KEY = "app/x"
TYPED = "document.querySelector('textarea').value"


def values(api: Harness) -> dict[str, bytes]:
    return {key: pair.value for key, pair in api.context.keys.store.pairs.items()}


async def store(api: Harness, value: bytes, flags: int = 0) -> None:
    path = f"/v1/kv/{KEY}?flags={flags}"
    assert (await api.request("PUT", path, raw=value, headers=by("ops"))).json


def address(api: Harness, key: str = KEY) -> str:
    url = api.url.replace("//", f"//me:{TOKENS['guest'][0]}@")
    return f"{url}/#/keys?key={quote(key)}"


@asynccontextmanager
async def at_key(value: bytes) -> AsyncIterator[tuple[Harness, Page]]:
    async with serving(gate=gate_with(TEAM)) as api, browsing() as page:
        await store(api, value)
        await page.open(address(api))
        yield api, page


async def save(page: Page, text: str, *diff: str) -> None:
    await page.write(text, into="textarea")
    await page.click("button", "Review and save")
    await page.until_shows(*diff, within="dialog")
    await page.click("dialog button", "Save")


async def test_an_edit_keeps_the_format_and_never_overwrites_unseen() -> None:
    async with at_key("\ufeffa\r\nb\r\nc".encode()) as (api, page):
        await page.click("button", "Edit")
        await page.until_has("textarea")
        await store(api, "\ufeffa\r\n<img src=x>\r\nc".encode(), flags=2**64 - 1)

        await save(page, "a\nmine\nc", "Line 2", "- b", "+ mine")
        await page.until_shows("has changed since", "<img src=x>", within=".conflict")
        assert await page.tell(TYPED) == "a\nmine\nc"
        assert b"mine" not in values(api)[KEY]

        await page.click("button", "Continue with my text")
        await save(page, "a\nmine\nc", "- <img src=x>")
        await page.until_shows("is saved", f"flags {2**64 - 1}")
        assert values(api) == {KEY: "\ufeffa\r\nmine\r\nc".encode()}

        await store(api, b"newer")
        await page.click("button", "Delete")
        await page.click("dialog button", "Delete")
        await page.until_shows("Not done: the key has changed", "newer")
        await page.click("dialog button", "Cancel")
        await page.click("button", "Delete")
        await page.click("dialog button", "Delete")
        await page.until_shows("is deleted")
        assert values(api) == {}


async def test_new_keys_get_exactly_their_names_and_overwrite_nothing() -> None:
    names = (" a b?c#%41+ä\\ ", "folder/", "%2e%2e/x", '"Flags":7')
    async with serving() as api, browsing() as page:
        await page.open(api.url)
        for name in names:
            await page.click("header a", "Keys")
            await page.click("button", "New key")
            await page.write(name, into="#field-key")
            await save(page, "first")
            await page.click("button", "Show the value")
            await page.until_shows("first", "5 bytes", within="#key")
            assert "flags" not in await page.text("#key")

        await page.open(f"{api.url}/#/keys?create=true&prefix=folder/")
        await save(page, "second")
        await page.until_shows("exists already", "first", within=".conflict")
        for name in ("../../services", "a/.", "/a", "a//b"):
            await page.write(name, into="#field-key")
            assert await page.has("button:disabled", "Review and save")
        await page.open(f"{api.url}/#/keys?key=a/../folder/")
        await page.click("button", "Delete")
        await page.until_shows("cannot be read: A key cannot")
        assert values(api) == dict.fromkeys(names, b"first")


async def test_a_failure_is_neither_a_missing_key_nor_a_conflict() -> None:
    async with at_key(b"old") as (api, page):
        api.consensus.refuses = Overloaded
        await page.click("button", "Edit")
        await page.until_shows("cannot be read")
        api.consensus.refuses = None
        await page.click("button", "Edit")
        await page.until_has("textarea")

        api.consensus.refuses = Overloaded
        await save(page, "new")
        await page.until_shows("Not done")
        assert await page.tell(TYPED) == "new"

        # The write arrives, but no answer does, not even that of the next read.
        api.consensus.refuses = None
        await page.tell("real = fetch; fetch = (...a) => real(...a).then(() => lost)")
        await page.click("dialog button", "Save")
        await page.until_shows("Result unknown")
        assert values(api) == {KEY: b"new"}
        await page.tell("fetch = real")
        await page.click("dialog button", "Save")
        await page.until_shows("is saved")

        await page.click("button", "Hide the value")
        await page.tell(
            "fetch = (url, options) => real(url, /kv/.test(url)"
            " ? {headers: {'X-Registry-Token': 'unknown'}} : options)"
        )
        await page.click("button", "Show the value")
        await page.until_shows("cannot be read: The token is unknown")


async def test_a_value_that_typing_would_damage_is_not_edited() -> None:
    async with at_key(b"mixed\r\nends\n") as (api, page):
        await page.click("button", "Edit")
        await page.until_shows("unusual line ends")
        await store(api, binary := b"<html>\xff")
        await page.click("button", "Edit")
        await page.until_shows("Binary, 7 bytes")

        async def download() -> tuple[str, bytes]:
            async with page.tab.expect_download() as started:
                await page.tab.click("text=Download")
            file = await started.value
            return file.suggested_filename, (await file.path()).read_bytes()

        assert await page.do(download()) == ("app_x.bin", binary)


async def test_the_diff_of_the_largest_value_has_only_its_changes() -> None:
    value = b"".join(b"%031d\n" % number for number in range(8_192)) + b"." * 2**18
    async with at_key(value) as (api, page):
        await page.click("button", "Edit")
        await page.focus("textarea")
        for key in ("Control+Home", "Delete", "Control+End", "x"):
            await page.press(key)
        await page.click("button", "Review and save")
        await page.until_shows("Line 8193", "+ …", ".x", within="dialog")
        assert len(await page.text("dialog")) < 700
        await page.click("dialog button", "Save")
        await page.until_shows("is saved")
        assert values(api) == {KEY: value[1:] + b"x"}


async def test_a_reader_sees_a_value_on_request_and_until_the_log_out() -> None:
    async with at_key(b"") as (api, page):
        await session(api, "shared/lock", Node="n1")
        await page.open(address(api, "shared/lock"))
        await page.until_has("button:disabled", "Edit")
        assert SECRET.decode() not in await page.text()
        await page.click("button", "Show the value")
        await page.until_shows(SECRET.decode(), "is locked by")

        await page.click("button", "Log out")
        await page.until_has(".login")
        await page.back()
        assert SECRET.decode() not in await page.do(page.tab.content())
        assert await page.tell(
            f"fetch('{api.url}/v1/kv/shared/lock',"
            " {cache: 'only-if-cached', mode: 'same-origin'}).then(() => 0, () => 1)"
        )


@pytest.mark.parametrize("has_tokens", [False, True])
async def test_a_foreign_page_can_neither_read_nor_write(has_tokens: bool) -> None:
    async def blank(_request: web.BaseRequest) -> web.Response:
        return web.Response(text="<p>foreign", content_type="text/html")

    async with (
        serving(**{"gate": gate_with(TEAM)} if has_tokens else {}) as api,
        test_utils.RawTestServer(blank) as foreign,
        browsing() as page,
    ):
        await put(api, KEY)
        url = f"{api.url}/v1/kv/{KEY}?token={TOKENS['guest'][0]}"
        origin = f"http://127.0.0.1:{foreign.port}"
        await page.open(origin)
        for method in ("GET", "PUT", "DELETE"):
            call = f"fetch('{url}', {{method: '{method}'}})"
            assert await page.tell(f"{call}.then(() => false, () => true)")
        await page.tell(f"location = '{url}&raw'")
        await page.until_shows("another web page asked for this")

        # The replica refuses a write even if a proxy has permitted it by CORS.
        for method in ("PUT", "DELETE"):
            headers = {**by("guest"), "Origin": origin}
            answer = await api.request(method, f"/v1/kv/{KEY}", headers=headers)
            assert answer.headers["X-Registry-Code"] == "sent_by_page"

        await page.open(address(api).replace("127.0.0.1", ALIAS))
        await page.click("button", "Show the value")
        await page.until_shows(SECRET.decode() if has_tokens else "read this only at")
        assert await page.has("button:disabled", "Edit") != has_tokens
        assert values(api) == {KEY: SECRET}
