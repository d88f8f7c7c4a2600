"""Reading, replacing and deleting policies."""

import pytest

from bench.fakes.catalog import AgreedMachine
from registry.errors import (
    InvalidPolicy,
    NoLeader,
    OutcomeUnknown,
    PolicyChanged,
    TooManyPolicies,
)
from registry.model import ServiceName
from registry.routing.policies.policies import NONE, Policies, parsed
from registry.state.catalog.limits import Limits
from registry.state.catalog.policies.policy import BreakerSettings, Policy
from tests.support.api.use_cases import UseCases

WEB, API = ServiceName("web"), ServiceName("api")
FAST = Policy(breaker=BreakerSettings(open_ms=1_000))


def policies(cases: UseCases) -> Policies:
    """Return the use case."""
    return Policies(cases.context)


async def test_a_policy_belongs_to_a_name_and_has_a_position() -> None:
    cases = UseCases()
    of = policies(cases)

    written = await of.put(WEB, FAST, deadline_s=cases.now_s)

    record = of.get(WEB)
    assert record is not None
    assert (record.policy, record.position) == (FAST, written.position)
    assert (written.position, written.index, of.index) == (256, 1, 1)
    assert record.at_ms == written.at_ms
    assert of.get(API) is None


async def test_only_the_expected_policy_is_replaced() -> None:
    cases = UseCases()
    of = policies(cases)
    first = await of.put(WEB, FAST, expected=NONE, deadline_s=cases.now_s)

    with pytest.raises(PolicyChanged):
        await of.put(WEB, Policy(), expected=NONE, deadline_s=cases.now_s)
    with pytest.raises(PolicyChanged):
        await of.delete(WEB, expected=NONE, deadline_s=cases.now_s)
    deleted = await of.delete(WEB, expected=first.position, deadline_s=cases.now_s)

    assert deleted.position == NONE
    assert of.get(WEB) is None


async def test_deleting_a_missing_policy_is_not_an_error() -> None:
    cases = UseCases()

    deleted = await policies(cases).delete(WEB, deadline_s=cases.now_s)

    assert (deleted.position, deleted.index) == (NONE, 1)


async def test_too_many_policies_are_refused() -> None:
    cases = UseCases(machine=AgreedMachine(Limits(policies=1)))
    of = policies(cases)
    await of.put(WEB, FAST, deadline_s=cases.now_s)
    await of.put(ServiceName("reserve"), FAST, deadline_s=cases.now_s)

    with pytest.raises(TooManyPolicies):
        await of.put(API, FAST, deadline_s=cases.now_s)
    await of.put(WEB, Policy(), deadline_s=cases.now_s)


async def test_a_lost_answer_is_an_unknown_outcome() -> None:
    cases = UseCases()
    of = policies(cases)
    cases.consensus.loses_answers = True

    with pytest.raises(OutcomeUnknown, match="read it again"):
        await of.put(WEB, FAST, deadline_s=cases.now_s)
    cases.consensus.has_leader = False
    with pytest.raises(NoLeader):
        await of.put(WEB, FAST, deadline_s=cases.now_s)


def test_an_invalid_document_is_refused_with_all_mistakes() -> None:
    with pytest.raises(InvalidPolicy) as refused:
        parsed({"retry": {"attempts": 0}, "lb": 1}, WEB)

    assert [m.split()[0] for m in refused.value.mistakes] == ["lb", "retry.attempts"]
    assert "retry.attempts must be" in refused.value.detail
    assert parsed({"breaker": {"open_ms": 1_000}}, WEB) == FAST
