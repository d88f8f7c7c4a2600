"""The bytes of answers: clients may depend on each field and on their order."""

from pathlib import Path

import pytest

from bench.launchers.cluster import process_cluster
from tests.surface.answers import RECORD, answers

pytestmark = pytest.mark.e2e


def test_main_answers_keep_their_fields_in_order(tmp_path: Path) -> None:
    # The shared replica's answers would depend on which tests have run before.
    with process_cluster(tmp_path, size=1) as one:
        found = answers(one.urls[0])

    assert found.splitlines() == RECORD.read_text().splitlines()
