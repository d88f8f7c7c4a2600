"""`registry docs` shows and searches the manual."""

from pathlib import Path

import click
import pytest
from click.testing import CliRunner, Result

from registry.commands.failures import CommandFailed
from registry.commands.get_started.manual.pages import Manual, Page
from registry.commands.get_started.manual.search import Search
from registry.commands.get_started.manual.terminal import laid_out
from registry.commands.root import root
from tests.docs.manual import EXAMPLES, PAGES
from tests.docs.questions import (
    EVERYDAY_QUESTIONS,
    MAX_EVERYDAY_MISSES,
    QUESTIONS,
    everyday_misses,
    unanswered,
)

RUNBOOK = "docs/operations/on-call.md#no-replica-leads"


def docs(*words: str) -> Result:
    return CliRunner().invoke(root, ["docs", *words])


@pytest.mark.parametrize(
    "citation",
    [
        RUNBOOK,
        f"({RUNBOOK}).",
        f"./{RUNBOOK}",
        "On-Call#No-Replica-Leads",
        "docs/operations.md#no-replica-leads",
    ],
)
def test_a_citation_shows_only_its_section(citation: str) -> None:
    shown = docs(citation).stdout

    assert shown.splitlines()[0].endswith("# No replica leads")
    assert "# A replica is down" not in shown


def test_without_an_argument_each_page_is_listed_by_a_path_that_works() -> None:
    contents = docs().stdout

    for path in Manual().contents:
        assert f"]({path})" in contents
        assert docs(path).stdout.startswith("# ")


def test_each_example_is_linked_and_printed_unchanged() -> None:
    pages = "".join(page.read_text() for page in PAGES)

    assert EXAMPLES
    for file in EXAMPLES:
        assert f"(../examples/{file.name})" in pages
        assert docs(f"docs/examples/{file.name}").stdout == file.read_text()


def test_a_shared_name_shows_the_guide_and_names_the_other_pages() -> None:
    done = docs("health")

    assert done.stdout == docs("docs/guides/health.md").stdout
    assert "docs/reference/health.md" in done.stderr


@pytest.mark.parametrize(
    ("citation", "advice"),
    [
        ("docs/backup.md", "Did you mean docs/operations/backups.md?"),
        ("on-call#nothing", RUNBOOK),
        ("../../pyproject.toml.md", "has no page"),
    ],
)
def test_a_wrong_citation_gets_advice(citation: str, advice: str) -> None:
    done = docs(citation)

    assert done.exit_code == 2
    assert advice in done.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("question", "found"),
    [
        ("restoring snapshots", "#restore-a-snapshot"),
        ("RegistryHasNoLeader", "docs/operations/on-call.md"),
        ("--search canary", "docs/guides/canary.md"),
    ],
)
def test_other_words_are_searched_for(question: str, found: str) -> None:
    best_three = docs(*question.split()).stdout.splitlines()[:6]

    assert found in "\n".join(best_three)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("question", "page"),
    [
        ("load test", "operations/testing"),
        ("chaos", "operations/testing"),
        ("sso", "operations/single-sign-on"),
        ("autoscale", "operations/kubernetes"),
        ("slow disk", "operations/on-call"),
        ("rust", "guides/languages"),
    ],
)
def test_a_main_subject_finds_its_page_first(question: str, page: str) -> None:
    best = docs(*question.split()).stdout.splitlines()[1]

    assert best.startswith(f"  registry docs docs/{page}.md")


@pytest.mark.slow
def test_the_questions_of_readers_find_their_answers() -> None:
    search = Search(Manual())

    def best_three(question: str) -> list[str]:
        return [hit.citation for hit in search.hits(question)[:3]]

    found = {one: best_three(one) for one in QUESTIONS | EVERYDAY_QUESTIONS}

    assert unanswered(found) == {}
    assert len(everyday_misses(found)) <= MAX_EVERYDAY_MISSES


@pytest.mark.parametrize(
    ("question", "found"),
    [
        ("golang", ["Go"]),
        ("stopped", ["Stop"]),
        ("pods", ["A pod"]),
        ("node", ["Node", "Replica"]),
        ("node_id", ["Node"]),
        ("which replica", ["Replica", "Which is gone"]),
    ],
)
def test_other_forms_and_synonyms_of_a_word_are_found(
    tmp_path: Path, question: str, found: list[str]
) -> None:
    headings = ["Which is gone", "Go", "Stop", "A pod", "Replica", "Node"]
    (tmp_path / "docs").mkdir()
    (tmp_path / "docs/index.md").write_text("# All\n## A\n[B](b.md)")
    (tmp_path / "docs/b.md").write_text("\n## ".join(["# B", *headings]))

    hits = Search(Manual(tmp_path)).hits(question)

    assert [hit.title.removeprefix("B: ") for hit in hits] == found


def test_a_poor_fit_is_noted_outside_the_pipe() -> None:
    done = docs("GraphQL schema stitching")

    assert done.exit_code == 0
    assert done.stderr.startswith("Nothing fits well.")
    assert done.stdout.splitlines()[1].startswith("  registry docs ")
    assert docs("call a service from Rust").stderr == ""


def test_a_search_without_a_result_fails() -> None:
    done = docs("xyzzy", "[*")

    assert done.exit_code == 1
    assert "nothing on 'xyzzy [*'" in done.stderr


def test_a_comment_in_code_is_no_heading() -> None:
    text = "## Run\n\n```bash\n# first\n```\n\n### More\n\n"

    assert Page("docs/a/b.md", f"# B\n\n{text}## Next\n").part("run") == text


def test_a_narrow_terminal_breaks_no_command_and_cuts_no_name() -> None:
    command = (
        "registry snapshot restore --data-dir /var/lib/service-registry x.snapshot"
    )
    name = "Q" * 60
    table = f"| a | b |\n| --- | --- |\n| `{name}` | long |\n"
    shown = click.unstyle(
        laid_out(f"1. Do:\n\n    ```sh\n    {command}\n    ```\n\n{table}", 40)
    )

    assert command in shown.splitlines()
    assert shown.count("Q") == len(name)


def test_an_installation_without_the_pages_says_so(tmp_path: Path) -> None:
    with pytest.raises(CommandFailed, match="built without the folder docs/"):
        Manual(tmp_path).find("concepts")


@pytest.mark.parametrize(
    ("question", "page"),
    [
        ("timeout", "guides/routing.md#set-a-timeout"),
        ("slow call", "operations/on-call.md#calls-are-slow"),
        ("restore", "operations/recovery.md"),
        ("rolling deploy", "guides/deploy.md"),
        ("tracing", "operations/monitoring.md#tracing"),
        ("troubleshooting", "operations/on-call.md"),
        ("federation", "guides/datacenters.md"),
        ("GitOps", "guides/settings-in-git.md"),
    ],
)
def test_the_trades_word_finds_its_page_first(question, page):
    assert Search(Manual()).hits(question)[0].citation.startswith(f"docs/{page}")
