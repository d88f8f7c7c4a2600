"""Prometheus' own tests of rules."""

import re
import subprocess
from pathlib import Path

import yaml

from tests.support.machine.prometheus import program
from tests.support.pages import TOP

RULES = TOP / "deploy" / "prometheus" / "alerts.yaml"


def alerts() -> dict[str, dict]:
    """Return the rules that alert, by name."""
    rules = (r for g in yaml.safe_load(RULES.read_text())["groups"] for r in g["rules"])
    return {rule["alert"]: rule for rule in rules if "alert" in rule}


def play(
    tests: list[dict[str, object]], folder: Path, *, interval: str, only: str = ""
) -> None:
    """Run tests. To save time, ``only`` is a pattern for the names of the rules."""
    (group,) = yaml.load(RULES.read_text(), yaml.CSafeLoader)["groups"]
    group["rules"] = [
        rule
        for rule in group["rules"]
        if re.search(only, rule.get("alert") or rule["record"])
    ]
    (folder / "rules.yaml").write_text(yaml.safe_dump({"groups": [group]}))
    file = folder / "tests.yaml"
    rules = {"rule_files": ["rules.yaml"], "evaluation_interval": interval}
    given = {**rules, "tests": tests}
    file.write_text(yaml.dump(given, Dumper=yaml.CSafeDumper))
    done = subprocess.run(
        [program("promtool"), "test", "rules", str(file)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
