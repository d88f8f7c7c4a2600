"""The site that `make docs` builds, in a browser and beside GitHub's Markdown."""

import re
from collections import Counter
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from markdown_it import MarkdownIt

from registry.commands.manual.pages import Manual
from tests.programs.site.building import BrokenManual, build, on_site
from tests.support.machine.browser import browsing
from tests.support.pages import TOP

# They share the site. `make test-browser` installs the generator.
pytestmark = [pytest.mark.browser, pytest.mark.xdist_group("site")]

MANUAL = Manual(TOP)
# The search's dialog has a document of its own.
RESULTS = """[...document.querySelectorAll('body > *')]
  .flatMap(element => [...element.shadowRoot?.querySelectorAll('a') ?? []])
  .map(link => link.pathname + link.hash)"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("site")
    build(folder)
    return folder


def address_of(path: str) -> str:
    return on_site(path).removeprefix("docs/").replace(".md", ".html")


def structure(html: str) -> Counter[str]:
    return Counter(re.findall(r"<(h\d|ul|ol|li|tr|td|pre|img|strong|em)[ >]", html))


def test_the_site_shows_each_page_as_github_does(site: Path) -> None:
    """The two differ in lists without an empty line before them, for example."""
    github = MarkdownIt("commonmark").enable("table")
    differing = {}
    for path in MANUAL.contents:
        html = (site / address_of(path)).read_text()
        shown = structure(html.partition("<article")[2].partition("</article>")[0])
        expected = structure(github.render(MANUAL.page(path).text))
        if shown != expected:
            differing[path] = (shown - expected, expected - shown)

    assert differing == {}


async def test_sidebar_and_search_work_without_the_internet(site: Path) -> None:
    app = web.Application()
    app.router.add_static("/", site)
    async with TestServer(app) as server, browsing() as page:
        await page.look(width=1280, height=900)
        await page.open(str(server.make_url("/index.html")))
        sidebar = "[...document.querySelectorAll('.md-nav--primary a')]"
        listed = await page.tell(f"{sidebar}.map(link => link.pathname.slice(1))")
        await page.click(".md-search__button")
        await page.until("document.activeElement.shadowRoot?.activeElement")
        # No section has all of these words.
        await page.write("how do I revoke my leaked token, quickly?")
        await page.until(f"{RESULTS}[0]?.endsWith('#revoke-a-leaked-token')")

    assert set(map(address_of, MANUAL.contents)) <= set(listed)
    assert page.complaints == []


@pytest.mark.parametrize("link", ["missing.md", "one.md#missing"])
def test_a_broken_link_fails_the_build(tmp_path: Path, link: str) -> None:
    (tmp_path / "docs/guides").mkdir(parents=True)
    (tmp_path / "docs/reference").mkdir()
    (tmp_path / "CHANGELOG.md").write_text("# Changelog\n")
    (tmp_path / "docs/index.md").write_text("# All\n\n## A\n\n- [One](guides/one.md)\n")
    (tmp_path / "docs/guides/one.md").write_text(f"# One\n\nSee [there]({link}).\n")

    with pytest.raises(BrokenManual, match=r"(?s)does not exist.*guides/one\.md:3"):
        build(tmp_path / "site", tmp_path)
