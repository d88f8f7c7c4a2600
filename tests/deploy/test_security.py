"""tests/attacks.md lists an attack only with the test that shows its outcome."""

import re
from pathlib import Path

TOP = Path(__file__).parents[2]
_TEST = re.compile(r"`(tests/[\w/]+\.py)::(test_\w+)`")


def test_each_attack_names_a_test_that_exists() -> None:
    page = (TOP / "tests/attacks.md").read_text()
    _, _, table = page.partition(
        "| attack | outcome | shown by |\n| --- | --- | --- |\n"
    )
    rows = [line for line in table.splitlines() if line]

    assert rows
    for row in rows:
        named = _TEST.findall(row)
        assert named, row
        for file, name in named:
            assert f"def {name}(" in (TOP / file).read_text(), (file, name)
