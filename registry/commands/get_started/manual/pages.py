"""The pages of the manual, their sections, and the names that lead to them.

A page's path is the one in the repository, such as ``docs/guides/health.md``.
"""

import posixpath
import re
from collections.abc import Iterator
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cached_property
from pathlib import Path

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.get_started.manual.moved import (
    FORMER_HEADINGS,
    MOVED,
    MOVED_SECTIONS,
)

CONTENTS = "docs/index.md"
# All sections of this page have moved to other pages, so it now holds only links to
# them. The file must still exist: the alert rules of older releases link to it, and
# people open those links in a browser.
REDIRECT = "docs/operations.md"
CHANGELOG = "CHANGELOG.md"
# The page with the upgrade steps of the versions that the changelog no longer lists.
OLDER_VERSIONS = "docs/operations/older-versions.md"
# Matches an anchor that names one of the versions 0.1.0 to 0.5.0, which are on the page
# OLDER_VERSIONS. Anchors have no dots, so 0.5.0 appears as "050".
_OLDER_VERSION = re.compile(r"\b0[1-5]0\b")
# Matches a Markdown link or image. The first group is its text, and the second group is
# its target.
LINK = re.compile(r"!?\[((?:[^\[\]]|\[[^\[\]]*\])*)\]\(([^)\s]+)\)")
CODE_BLOCK = re.compile(r"^ *```.*?\n(.*?)^ *```$", re.MULTILINE | re.DOTALL)
_HEADING_OR_CODE = re.compile(
    rf"{CODE_BLOCK.pattern}|^(?P<level>#+) (?P<title>[^\n]+)", re.MULTILINE | re.DOTALL
)


def anchor_of(title: str) -> str:
    """Return the anchor that GitHub and the site give to a heading."""
    return re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")


@dataclass(frozen=True)
class Section:
    """A heading, and the text up to the next heading of any level."""

    level: int
    title: str
    text: str

    @property
    def anchor(self) -> str:
        return anchor_of(self.title)


@dataclass(frozen=True)
class Page:
    path: str
    text: str

    @cached_property
    def sections(self) -> list[Section]:
        headings = [m for m in _HEADING_OR_CODE.finditer(self.text) if m["title"]]
        ends = [*(heading.start() for heading in headings[1:]), len(self.text)]
        return [
            Section(len(one["level"]), one["title"], self.text[one.start() : end])
            for one, end in zip(headings, ends, strict=True)
        ]

    @property
    def title(self) -> str:
        return self.sections[0].title

    def part(self, anchor: str) -> str | None:
        """Return a section with its subsections; without an anchor, the whole page."""
        if not anchor:
            return self.text
        sections = iter(self.sections)
        first = next((one for one in sections if one.anchor == anchor), None)
        if first is None:
            return None
        texts = [first.text]
        for section in sections:
            if section.level <= first.level:
                break
            texts.append(section.text)
        return "".join(texts)

    def target(self, link: str) -> str:
        """Return where a link of this page leads, as ``PATH`` or ``PATH#ANCHOR``."""
        if "://" in link:
            return link
        if link.startswith("#"):
            return self.path + link
        return posixpath.normpath(posixpath.join(posixpath.dirname(self.path), link))

    def targets(self, text: str) -> Iterator[str]:
        return (self.target(link) for _, link in LINK.findall(text))


class Manual:
    """Reads the manual's pages.

    Methods raise CommandFailed if a page is not installed.
    """

    def __init__(self, top: Path = Path(__file__).parent) -> None:
        self._top = top

    def page(self, path: str) -> Page:
        try:
            return Page(path, (self._top / path).read_text(encoding="utf-8"))
        except OSError as error:
            cause = f"cannot read {path}: {error.strerror}"
            raise CommandFailed(
                f"{cause}; was this installation built without the folder docs/?"
            ) from None

    @cached_property
    def contents(self) -> list[str]:
        """The paths of all pages, in the order of the table of contents."""
        page = self.page(CONTENTS)
        listed = page.text.partition("\n## ")[2]
        return list(dict.fromkeys(page.targets(listed)))

    def example(self, name: str) -> str | None:
        """Return the text of a file in ``docs/examples/``, given its path or name."""
        for file in self._top.glob("docs/examples/*.*"):
            if file.name == posixpath.basename(name):
                return file.read_text(encoding="utf-8")
        return None

    def paths_named(self, name: str) -> list[str]:
        """Return the pages whose path ends with ``name``, the best one first.

        The ending ``.md`` may be left out. The former path of a moved page is returned
        only if no current path matches.
        """
        ending = "/" + name.lower().removesuffix(".md").lstrip("./") + ".md"
        for paths in (self.contents, (CONTENTS, REDIRECT, *MOVED)):
            if found := [p for p in paths if f"/{p.lower()}".endswith(ending)]:
                return found
        return []

    def find(self, citation: str) -> tuple[Page, str]:
        """Return the page and the text that ``NAME`` or ``NAME#ANCHOR`` leads to.

        Raises WrongSetting.
        """
        name, _, anchor = citation.partition("#")
        paths = self.paths_named(name)
        if not paths:
            stems = {Path(path).stem: path for path in reversed(self.contents)}
            similar = get_close_matches(Path(name).stem, stems, n=1)
            hint = f" Did you mean {stems[similar[0]]}?" if similar else ""
            raise WrongSetting(
                f"the manual has no page {name!r}.{hint} `registry docs` lists all"
            )
        page, anchor = self.page(MOVED.get(paths[0], paths[0])), anchor.lower()
        if successor := MOVED_SECTIONS.get(f"{page.path}#{anchor}"):
            return self.find(successor)
        is_former = anchor in FORMER_HEADINGS.get(page.path, ())
        text = page.text if is_former else page.part(anchor)
        if text is None and page.path == CHANGELOG:
            older = self.page(OLDER_VERSIONS)
            if _OLDER_VERSION.search(anchor):
                return older, older.part(anchor) or older.text
        if page.path == REDIRECT:
            moved_to = next(page.targets(text or page.text))
            return self.find(moved_to if text else f"{moved_to}#{anchor}")
        if text is None:
            known = "".join(f"\n  {page.path}#{s.anchor}" for s in page.sections[1:])
            raise WrongSetting(f"{page.path} has no section {anchor!r}. It has:{known}")
        return page, text
