"""The promises of the registry, each as a pure function of the evidence."""

from collections.abc import Callable

from tests.programs.chaos.checkers.answers import check_answers
from tests.programs.chaos.checkers.availability import check_availability
from tests.programs.chaos.checkers.content import check_content
from tests.programs.chaos.checkers.keys import check_keys
from tests.programs.chaos.checkers.linearizable import check_linearizable
from tests.programs.chaos.checkers.lives import check_lives
from tests.programs.chaos.checkers.replicas import check_replicas
from tests.programs.chaos.checkers.sessions import check_sessions
from tests.programs.chaos.checkers.watches import check_watches
from tests.programs.chaos.checkers.writes import check_writes
from tests.programs.chaos.evidence import Evidence
from tests.programs.chaos.findings import Finding

CHECKERS: dict[str, Callable[[Evidence], list[Finding]]] = {
    "linearizable": check_linearizable,
    "sessions": check_sessions,
    "writes": check_writes,
    "lives": check_lives,
    "answers": check_answers,
    "content": check_content,
    "availability": check_availability,
    "replicas": check_replicas,
    "watches": check_watches,
    "keys": check_keys,
}


def judge(evidence: Evidence) -> list[Finding]:
    """Return what every checker has found."""
    return [finding for check in CHECKERS.values() for finding in check(evidence)]
