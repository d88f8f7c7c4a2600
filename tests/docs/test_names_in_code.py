"""The pages for developers name only classes, functions and constants that exist."""

import re
import string
from functools import cache
from pathlib import Path

import pysyncobj.syncobj
import pytest

from tests.docs.manual import CODE, PAGES
from tests.support.pages import TOP

FOLDERS = ("bench", "cluster", "deploy", "docs", "registry", "tests")
# The pages explain why the project does not use these.
FOREIGN = {"pthread_atfork"}
NAME = re.compile(r"@?([A-Za-z_]\w*(?:\.[A-Za-z_]\w*)*)(\(.*\))?")
FILE = re.compile(r".*\.(c|js|json|jsonc|jsonl|md|py|toml|txt|yaml)")
SPACES = bytes.maketrans(string.punctuation.replace("_", "").encode(), b" " * 31)


def words(text: bytes) -> set[bytes]:
    return set(text.translate(SPACES).split())


@cache
def words_in_code() -> set[bytes]:
    """Leave out comments and docstrings, which can be as outdated as a page."""
    files = {file for folder in FOLDERS for file in (TOP / folder).rglob("*.py")}
    files = files - {Path(__file__)} | {Path(pysyncobj.syncobj.__file__)}
    files.add(TOP / ".ci" / "run")
    found = {name.encode() for name in FOREIGN}
    for file in files:
        code = b" ".join(file.read_bytes().split(b'"""')[::2])
        found |= {file.stem.encode(), *words(re.sub(rb"# .*", b"", code))}
    return found


def words_in_files_of_row(line: str) -> set[bytes] | None:
    """Return None unless the line is a table's row that begins with a Python file."""
    if not re.match(r"\| `[\w/]+\.py`", line):
        return None
    files = [TOP / span for span in CODE.findall(line) if span.endswith(".py")]
    return words(b" ".join(f.read_bytes() for f in files if f.is_file())) or None


def unknown_names(text: str) -> list[str]:
    """Return the names in backticks that the code neither defines nor uses.

    A plain word such as ``prepare`` occurs somewhere in any large project. So it is
    looked up only in a row about some files, and only in those files.
    """
    unknown = []
    for line in text.splitlines():
        for span in CODE.findall(line):
            name = NAME.fullmatch(span)
            if name is None or FILE.fullmatch(span):
                continue
            is_plain = re.fullmatch(r"[a-z0-9]+", span)
            known = words_in_files_of_row(line) if is_plain else words_in_code()
            if known is not None and not words(name[1].encode()) <= known:
                unknown.append(span)
    return unknown


@pytest.mark.slow
@pytest.mark.parametrize(
    "page", [p for p in PAGES if p.parent.name == "internals"], ids=lambda p: p.name
)
def test_named_code_exists(page: Path) -> None:
    assert unknown_names(page.read_text()) == []


def test_unknown_names_are_found() -> None:
    wrong = ["NoSuchClass", "no_such_helper", "nosuchcall()", "Registrar.nosuchmethod"]
    right = ["Registrar.register", "context.reach()", "anyword", "some_file.json"]
    row = "| `registry/discovery/registration/registrar.py` | `prepare` or `register` |"

    assert unknown_names(" ".join(f"`{name}`" for name in wrong + right)) == wrong
    assert unknown_names(row) == ["prepare"]
