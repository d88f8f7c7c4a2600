"""The requests of the reference of the API, and the commands for settings."""

import re

import orjson
import pytest

from bench.launchers.cluster import ProcessCluster
from tests.support.page_runs import at_this_cluster, run_every_command
from tests.support.pages import Shell, blocks

pytestmark = pytest.mark.e2e

API = "docs/reference/http-api.md"
# Indexes and ages differ from run to run, so only their types are compared.
VARYING = {"age_seconds", "fence", "generation", "index"}
# An answer with this field is shortened: the page shows only some of its fields.
MORE = "..."
TIME = re.compile(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ")


def comparable(value: object) -> object:
    """Return an answer with placeholders for its times and indexes."""
    if isinstance(value, dict):
        return {
            name: type(field) if name in VARYING else comparable(field)
            for name, field in value.items()
        }
    if isinstance(value, list):
        return [comparable(item) for item in value]
    return TIME.sub("TIME", value) if isinstance(value, str) else value


def test_each_request_gets_the_answer_that_the_page_shows(
    cluster: ProcessCluster, shell: Shell
) -> None:
    examples = list(zip(blocks("bash", API), blocks("json", API), strict=True))

    assert examples
    for request, text in examples:
        shown = orjson.loads(text)
        answer = orjson.loads(shell.run(at_this_cluster(cluster, request)))
        if shown.pop(MORE, None):
            answer = {name: answer[name] for name in shown}
        assert comparable(answer) == comparable(shown), request
        cluster.wait_caught_up()


def test_every_command_for_settings_succeeds(
    cluster: ProcessCluster, shell: Shell
) -> None:
    run_every_command(cluster, shell, "docs/reference/configuration.md")
