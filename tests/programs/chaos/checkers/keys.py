"""The promises of keys, sessions and locks: see `tests/programs/keys/judge.py`."""

from tests.programs.chaos.evidence import Evidence
from tests.programs.chaos.findings import Finding
from tests.programs.keys.calls import KeyCall
from tests.programs.keys.judge import judge

NAME = "keys"


def check_keys(evidence: Evidence) -> list[Finding]:
    """Return what the judge of keys finds."""
    return [Finding(NAME, *violation) for violation in judge(evidence.of(KeyCall))]
