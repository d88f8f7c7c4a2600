"""The site that `make docs` builds, in a browser and beside GitHub's Markdown."""

import json
import re
from collections import Counter
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from markdown_it import MarkdownIt

from bench.launchers.browser import browsing
from docs.generators.site.building import BrokenManual, address_of, build
from registry.commands.get_started.manual.moved import MOVED
from registry.commands.get_started.manual.pages import Manual
from tests.docs.questions import (
    EVERYDAY_QUESTIONS,
    MAX_EVERYDAY_MISSES,
    QUESTIONS,
    everyday_misses,
    unanswered,
)
from tests.support.pages import TOP

# They share the site. `make test-browser` installs the generator.
pytestmark = [
    pytest.mark.browser,
    pytest.mark.xdist_group("site"),
    pytest.mark.before_release,
]

MANUAL = Manual(TOP)
# The search's dialog has a document of its own.
RESULTS = """[...document.querySelectorAll('body > *')]
  .flatMap(element => [...element.shadowRoot?.querySelectorAll('a') ?? []])
  .map(link => link.pathname + link.hash)"""
MARKED = """[...document.querySelectorAll('body > *')]
  .flatMap(element => [...element.shadowRoot?.querySelectorAll('h2 mark') ?? []])
  .map(mark => mark.textContent)"""
# Sends the messages of the dialog, and returns the best three hits of each question.
ASK_WORKER = """async (path, questions) => {
  const index = await (await fetch('/search.json')).json(), worker = new Worker(path);
  const send = message => new Promise(resolve => {
    worker.onmessage = event => resolve(event.data.data);
    worker.postMessage(message);
  });
  await send({type: 0, data: index});
  const found = {};
  for (const input of questions) {
    const {items} = await send({type: 2, data: {input}});
    found[input] = items.slice(0, 3).map(hit => index.items[hit.id].location);
  }
  return found;
}"""


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("site")
    build(folder)
    return folder


def worker_of(site: Path) -> str:
    (worker,) = site.glob("assets/javascripts/workers/search.*.js")
    return f"/{worker.relative_to(site)}"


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
    async with TestServer(app) as server, browsing(width=1280, height=900) as page:
        await page.open(str(server.make_url("/index.html")))
        sidebar = "[...document.querySelectorAll('.md-nav--primary a')]"
        listed = await page.tell(f"{sidebar}.map(link => link.pathname.slice(1))")
        await page.click(".md-search__button")
        await page.until("document.activeElement.shadowRoot?.activeElement")
        # No section has all of these words.
        await page.write("how do I revoke my leaked token, quickly?")
        await page.until(f"{RESULTS}[0]?.endsWith('#revoke-a-leaked-token')")
        marked = await page.tell(MARKED)
        await page.press("ControlOrMeta+a")
        await page.write("kubernets")  # A typing error.
        await page.until(f"{RESULTS}[0]?.includes('kubernetes')")
        arguments = json.dumps([worker_of(site), list(QUESTIONS | EVERYDAY_QUESTIONS)])
        found = await page.tell(f"({ASK_WORKER})(...{arguments})")

    assert set(map(address_of, MANUAL.contents)) <= set(listed)
    assert marked[:2] == ["Revoke", "leaked token"]
    assert unanswered(found) == {}
    assert len(everyday_misses(found)) <= MAX_EVERYDAY_MISSES
    assert page.complaints == []


async def test_a_former_address_leads_to_the_same_heading(site: Path) -> None:
    app = web.Application()
    app.router.add_static("/manual/", site)
    async with TestServer(app) as server, browsing(width=1280, height=900) as page:
        await page.open(str(server.make_url("/manual/backups.html#every-hour")))
        await page.until("document.querySelector(':target')?.id === 'every-hour'")
        path = await page.tell("location.pathname")

    assert path == "/manual/operations/backups.html"
    assert [
        former for former in MOVED if not (site / address_of(former)).exists()
    ] == []


@pytest.mark.parametrize("link", ["missing.md", "one.md#missing"])
def test_a_broken_link_fails_the_build(tmp_path: Path, link: str) -> None:
    (tmp_path / "docs/guides").mkdir(parents=True)
    (tmp_path / "docs/reference").mkdir()
    (tmp_path / "CHANGELOG.md").write_text("# Changelog\n")
    (tmp_path / "docs/index.md").write_text("# All\n\n## A\n\n- [One](guides/one.md)\n")
    (tmp_path / "docs/guides/one.md").write_text(f"# One\n\nSee [there]({link}).\n")

    with pytest.raises(BrokenManual, match=r"(?s)does not exist.*guides/one\.md:3"):
        build(tmp_path / "site", tmp_path)


def test_the_site_leaves_out_the_generators(site: Path) -> None:
    assert not (site / "generators").exists()
