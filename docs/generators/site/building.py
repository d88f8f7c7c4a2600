"""Builds the manual into a site with a sidebar and a search, with Zensical.

The pages are written for GitHub. So the site is built from a copy of them, which also
has the changelog and the hints for the search.
"""

import json
import posixpath
import re
import shutil
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import click
import yaml

from registry.commands.get_started.manual import vocabulary
from registry.commands.get_started.manual.moved import MOVED
from registry.commands.get_started.manual.pages import (
    CHANGELOG,
    CONTENTS,
    LINK,
    REDIRECT,
    Manual,
    Page,
)

TOP = Path(__file__).parents[3]
GENERATOR = TOP / ".venv/docs/bin/zensical"
SETTINGS = Path(__file__).with_name("settings.yaml")
SEARCH = Path(__file__).with_name("search.js")
BUILD_S = 300.0
# A site holds only what is in docs/.
CHANGELOG_ON_SITE = "docs/reference/changelog.md"
# The script keeps the anchor, which a refresh would drop.
FORWARDING = """<!doctype html>
<meta charset="utf-8">
<title>Moved</title>
<script>location.replace("{address}" + location.hash)</script>
This page has moved to <a href="{address}">{address}</a>.
"""


class BrokenManual(Exception):
    """The generator has failed, or has found a link that leads nowhere."""


def build(site: Path, top: Path = TOP) -> None:
    """Write the site of the repository ``top``; ``site`` is replaced."""
    manual = Manual(top)
    with TemporaryDirectory() as folder:
        copy = Path(folder)
        shutil.copytree(
            top / "docs", copy / "docs", ignore=shutil.ignore_patterns("generators")
        )
        paths = [str(file.relative_to(top)) for file in top.glob("docs/**/*.md")]
        for page in map(manual.page, [*paths, CHANGELOG]):
            (copy / on_site(page.path)).write_text(for_site(page))
        entries = yaml.safe_dump({"nav": sidebar(manual.page(CONTENTS))})
        (copy / "mkdocs.yml").write_text(SETTINGS.read_text() + entries)
        done = subprocess.run(
            [GENERATOR, "build", "--strict"],
            cwd=copy, capture_output=True, text=True, timeout=BUILD_S, check=False,
        )  # fmt: skip
        if done.returncode:
            findings = click.unstyle(done.stdout + done.stderr)
            if "--strict flag" in findings:
                findings = findings.partition("Traceback (most recent")[0]
            raise BrokenManual(findings)
        (worker,) = copy.glob("site/assets/javascripts/workers/search.*.js")
        worker.write_text(f"{worker.read_text()}\n{search_script()}")
        for former, path in MOVED.items():
            forwarding = FORWARDING.format(address=address_of(path))
            (copy / "site" / address_of(former)).write_text(forwarding)
        shutil.rmtree(site, ignore_errors=True)
        shutil.copytree(copy / "site", site)


def search_script() -> str:
    words = [vocabulary.FILLERS, vocabulary.VAGUE_WORDS, vocabulary.SYNONYMS]
    filled = json.dumps(words, default=sorted)
    return f"self.vocabulary = {filled};\n{SEARCH.read_text()}"


def on_site(path: str) -> str:
    return path.replace(CHANGELOG, CHANGELOG_ON_SITE)


def address_of(path: str) -> str:
    return on_site(path).removeprefix("docs/").replace(".md", ".html")


def for_site(page: Page) -> str:
    def relinked(link: re.Match[str]) -> str:
        target = page.target(link[2])
        if "://" in target or CHANGELOG not in page.path + target:
            return link[0]
        folder = posixpath.dirname(on_site(page.path))
        return f"[{link[1]}]({posixpath.relpath(on_site(target), folder)})"

    is_signpost = page.path in (REDIRECT, CONTENTS)
    hint = "---\nsearch:\n  exclude: true\n---\n" if is_signpost else ""
    return hint + LINK.sub(relinked, page.text)


def sidebar(contents: Page) -> list[object]:
    """Turn the headings and lists of the table of contents into nested entries."""
    levels: list[list[object]] = [[{"Home": "index.md"}]]
    for section in contents.sections[1:]:
        entries: list[object] = [
            {title: on_site(contents.target(link)).removeprefix("docs/")}
            for title, link in LINK.findall(section.text)
        ]
        del levels[section.level - 1 :]
        levels[-1].append({section.title: entries})
        levels.append(entries)
    return levels[0]
