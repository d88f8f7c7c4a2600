"""Each stored cause has its kind, whatever a service or an operator has added to it."""

import inspect
from collections import defaultdict

import pytest

from registry.model import CheckResult, CheckState, Drain, LockEnd, Status
from registry.state.catalog.causes import cause_texts as texts
from registry.state.catalog.causes.cause_kinds import CauseKind, kind_of
from registry.state.catalog.causes.cause_wording import cause_text, without_codes
from registry.state.catalog.policies.policy import Policy
from registry.state.catalog.policies.policy_history import PolicyChange

# As releases have stored them. A row that changes would make replicas differ.
STORED = {
    "registered": "registered",
    "registered elsewhere": "moved",
    "revived by heartbeat": "revived",
    "an instance of its own since schema 9": "separated",
    "waiting: ttl: no report yet": "waiting",
    "waiting: machine node-1: not probed yet": "waiting",
    "check_passed": "check_passed",
    "warning: disk: 90 % full": "check_warning",
    "check_failed: connect refused (3 of 3)": "check_failed",
    "no longer checked": "check_ignored",
    "it sends heartbeats, which outrank its check": "check_ignored",
    "flapping: 5 changes in 50 s; must pass for 10 s": "flapping",
    "unreachable from a only: connect refused": "partly_reachable",
    "reported healthy by heartbeat": "reported",
    "reported unhealthy by heartbeat: no database": "reported_unhealthy",
    "reported unhealthy by its source: the pod is not ready": "unhealthy_at_source",
    "reported unhealthy by its source: the pod is not ready yet": "starting_at_source",
    "reported unhealthy by its source: the container is being killed": (
        "ending_at_source"
    ),
    "reported starting by its source: registered": "starting_at_source",
    "reported draining by its source: drained: new disk": "ending_at_source",
    "drained": "drained",
    "drained: maintenance: new disk": "drained",
    "drained: time limit reached": "undrained",
    "undrained": "undrained",
    "maintenance is over": "undrained",
    "its version is rolled back and unlisted": "unlisted",
    "lease_expired": "lease_expired",
    "lease_expired: no heartbeat for 30 s; before: crashed: 3": "lease_expired",
    "lease_expired: only expired registrations are left": "lease_expired",
    "lease_expired: no report of the sync pods for 60 s": "sync_expired",
    "lease_expired: the token of the sync pods has had no right": "sync_lost_right",
    "port_closed: timed out, and the sync vm is silent": "port_closed",
    "deregistered": "deregistered",
    "deregistered: failing for 60 s: ttl": "failing_too_long",
    "deregistered: unhealthy for 3600 s": "unhealthy_too_long",
    "deregistered: the source of the sync pods no longer has it": "copy_ended",
    "deregistered: the sync pods was removed": "copy_ended",
    "crashed: exit code 3": "crashed",
    "replaced: 10.0.0.1:80 belongs to shop now": "replaced",
    "displaced: too many registrations behind the address": "displaced",
    "the same address as fd00::a": "merged",
    "policy replaced": "policy",
    'policy set by "ci": calls go to version v1': "policy",
    "lead taken by 10.0.0.1:80 with fence 512: db-1": "election",
    "lead ended: 10.0.0.1:80 has released it": "election",
    "failed over to west": "failover",
    "no longer failed over to west": "failover",
    "5 errors in a row": "breaker",
    "forced open: by hand": "breaker",
    "slow 60 % >= 50 % of 3 trial calls": "breaker",
    "open for 30.0 s": "breaker",
    "": "none",
    "what a later version says": "unknown",
}


def test_stored_texts_keep_their_kinds():
    assert {cause: kind_of(cause) for cause in STORED} == STORED
    assert set(STORED.values()) == set(CauseKind) - {CauseKind.CALLS}


def causes_with(words):
    """Return a cause from each function of ``cause_texts``, with a user's words."""
    samples = {
        str: words,
        int: 3,
        float: 30.0,
        bool: True,
        Status: Status.HEALTHY,
        Drain: Drain(words, 0, 1),
        CheckResult: CheckResult(words, CheckState.FAILING, words, 1, 0),
        tuple[str, ...]: (words,),
        PolicyChange: PolicyChange(1, 0, Policy(), by=words),
        Policy | None: None,
        LockEnd: LockEnd.RELEASED,
    }
    given = {"beginning": texts.WARNING, "cause": texts.check_failed(words)}
    return {
        name: function(
            **{
                one.name: given.get(one.name) or samples[one.annotation]
                for one in inspect.signature(function).parameters.values()
            }
        )
        for name, function in inspect.getmembers(texts, inspect.isfunction)
        if function not in (texts.with_check_id, texts.by_author)
    }


def test_every_cause_that_can_be_written_has_a_kind():
    fixed = {
        text
        for name, text in vars(texts).items()
        if name.isupper() and isinstance(text, str)
    }
    parts = {texts.BEFORE, texts.WARNING}
    parts |= {texts.POD_STARTS, texts.CONTAINER_STARTS, texts.CONTAINER_ENDS}
    of_breakers = [one.format_map(defaultdict(int)) for one in texts.BreakerCause]
    causes = [*(fixed - parts), *causes_with("words").values()]

    assert [cause for cause in causes if kind_of(cause) is CauseKind.UNKNOWN] == []
    assert set(map(kind_of, of_breakers)) == {CauseKind.BREAKER}


def test_words_that_look_like_a_cause_change_no_kind():
    usual = {name: kind_of(cause) for name, cause in causes_with("words").items()}

    for words in filter(None, STORED):
        assert {n: kind_of(cause) for n, cause in causes_with(words).items()} == usual


@pytest.mark.parametrize(
    ("stored", "shown"),
    [
        (
            "lease_expired: no heartbeat for 3 s; before: check_failed: 500",
            "lease expired: no heartbeat for 3 s; before: check failed: 500",
        ),
        ("drained: machine m: maintenance: disk", "machine m is in maintenance: disk"),
        ("waiting: ttl: $1 \\1", "waiting for check ttl: $1 \\1"),
        ("crashed: lease_expired", "crashed: lease_expired"),
        (
            "deregistered: failing for 60 s: ttl",
            "deregistered after 60 s without a pass of the check ttl",
        ),
        (
            "the same address as ::a (web)",
            "merged with ::a, which is the same address written differently (web)",
        ),
        ("drained: time limit reached", "the drain reached its time limit"),
        (
            "drained: time limit reached for a job",
            "drained: time limit reached for a job",
        ),
    ],
)
def test_only_the_beginning_of_a_cause_is_reworded(stored, shown):
    assert cause_text(stored) == shown


def test_sentences_that_programs_read_keep_their_released_words():
    assert without_codes(texts.ELSEWHERE) == "registered elsewhere"
    assert without_codes(texts.ALL_EXPIRED).startswith("lease expired: only expired")
