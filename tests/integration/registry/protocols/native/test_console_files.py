"""The files of the console at `GET /`; what it does is tested in a browser."""

import re
from importlib import resources
from urllib.parse import urljoin

from tests.support.api.harness import running

IMPORTED = re.compile(
    rb"""(?:\bfrom|^import|\bimport\()\s*["']([^"'\s]+)["']""", re.MULTILINE
)
# From an error message of oauth4webapi.
NO_IMPORT = b'obtained from "validateAuthResponse()"'


async def test_the_page_loads_its_own_files_and_nothing_else() -> None:
    async with running() as harness:
        page = await harness.get("/")
        policy = page.headers["Content-Security-Policy"]
        wanted = re.findall(r'(?:href|src)="([^"]+\.(?:css|js))"', page.body.decode())
        loaded: set[str] = set()
        while wanted:
            path = urljoin("/", wanted.pop())
            if path not in loaded:
                loaded.add(path)
                answer = await harness.get(path)
                assert answer.status == 200, path
                if path.endswith(".js"):
                    assert b"from files.py" not in answer.body, path
                    names = IMPORTED.findall(answer.body.replace(NO_IMPORT, b""))
                    wanted += [urljoin(path, name.decode()) for name in names]

    assets = resources.files("registry.console") / "assets"
    files = {f"/{name}" for name in ("page.js", "page.css", "stream.js")}
    for folder in ("page", "libraries"):
        files |= {f"/page/{file.name}" for file in (assets / folder).iterdir()}
    assert loaded == {file for file in files if not file.endswith(".txt")}
    assert page.headers["Content-Type"] == "text/html; charset=utf-8"
    assert policy.startswith("default-src 'none'; script-src 'self';")
    assert "unsafe" not in policy
    assert b"<style" not in page.body
    assert b"style=" not in page.body


async def test_a_browser_can_cache_unchanged_files() -> None:
    async with running() as harness:
        for path in ("/page.js", "/page/app.js"):
            first = await harness.get(path)
            again = await harness.get(path, {"If-None-Match": first.headers["ETag"]})
            assert (again.status, again.body) == (304, b"")


async def test_only_files_of_the_page_are_served() -> None:
    async with running() as harness:
        for name in (
            "nothing.js",
            "..%2Findex.html",
            "%2E%2E%2Fpage.py",
            "__init__.py",
        ):
            answer = await harness.get(f"/page/{name}")
            assert (answer.status, answer.code) == (404, "not_found"), name
