"""Alerts, log lines and comments name pages that exist; pages name real messages."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest
import yaml

from registry.commands.get_started.manual import moved
from registry.commands.get_started.manual.pages import Page
from tests.support.pages import TOP

DOCS = TOP / "docs"
OPERATIONS = (DOCS / "operations/on-call.md").read_text()
LOG_MESSAGES = (DOCS / "reference/log-messages.md").read_text()
_REFERENCE = re.compile(r"docs/([\w/-]+\.md)(?:#([\w-]+))?")


def has_target(name: str, anchor: str) -> bool:
    file = DOCS / name
    return file.exists() and Page(name, file.read_text()).part(anchor) is not None


def files() -> list[Path]:
    """Return what operators read besides the docs, and what prints references."""
    kept = [*(TOP / "deploy").rglob("*"), *(TOP / "k8s").rglob("*.yaml")]
    code = [p for name in ("registry", "cluster") for p in (TOP / name).rglob("*.py")]
    files = (file for file in (*kept, *code) if file.is_file())
    texts = (file for file in files if file.suffix not in (".png", ".pyc"))
    # That table lists former paths.
    return [file for file in texts if file != Path(moved.__file__)]


def test_each_reference_to_a_page_has_a_target() -> None:
    missing = [
        f"{file.relative_to(TOP)}: {name}#{anchor}"
        for file in files()
        for name, anchor in _REFERENCE.findall(file.read_text())
        if not has_target(name, anchor)
    ]

    assert missing == []


def test_each_alert_has_its_section() -> None:
    groups = yaml.safe_load((DOCS.parent / "deploy/prometheus/alerts.yaml").read_text())
    rules = (rule for group in groups["groups"] for rule in group["rules"])
    alerts = {r["alert"]: r["annotations"] for r in rules if "alert" in r}

    assert set(re.findall(r"`(Registry\w+)`", OPERATIONS)) == alerts.keys()
    assert all(_REFERENCE.fullmatch(notes["runbook"]) for notes in alerts.values())


@cache
def texts() -> list[str]:
    """Return all texts of the product's code, in lower case."""
    trees = [ast.parse(f.read_text()) for f in files() if f.suffix == ".py"]
    return [
        node.value.lower()
        for tree in trees
        for node in ast.walk(tree)
        if isinstance(node, ast.Constant) and isinstance(node.value, str)
    ]


def rows(page: str, title: str) -> list[str]:
    """Return the first cells of the tables below a heading."""
    (section,) = [s for s in page.split("\n## ") if s.startswith(f"{title}\n")]
    return re.findall(r"^\| (`.*?) \|", section, re.MULTILINE)


@pytest.mark.parametrize(
    ("page", "title"),
    [
        (LOG_MESSAGES, "Errors"),
        (LOG_MESSAGES, "Warnings"),
        (LOG_MESSAGES, "Normal operation"),
        (LOG_MESSAGES, "Changes of the catalog"),
        (OPERATIONS, "A replica does not start, or does not become ready"),
    ],
    ids=["errors", "warnings", "normal", "catalog", "troubleshooting"],
)
@pytest.mark.slow
def test_each_documented_message_is_in_the_code(page: str, title: str) -> None:
    """A message that changes in the code must change in the table, too."""
    known = texts()
    shown = {text for row in rows(page, title) for text in re.findall("`(.+?)`", row)}
    shown -= {"connection refused"}  # The operating system says this.

    assert shown
    assert [t for t in shown if not any(t.lower() in text for text in known)] == []
