"""SetPolicy: storing, replacing and removing the policy of a service."""

from registry.model import ServiceName
from registry.state.catalog.limits import Limits
from registry.state.catalog.outcomes import Code, Outcome
from registry.state.catalog.policies.policy import Balancing, Policy
from registry.state.catalog.records import PolicyRecord
from tests.support.catalog_driver import T0_MS, CatalogDriver

P2C = Policy(balancing=Balancing(policy="p2c"))
WEIGHTED = Policy(balancing=Balancing(policy="weighted"))


def lines(log: CatalogDriver, name: str = "web") -> list[tuple[str, str, str]]:
    """Return a service's history without the registrations."""
    return [
        (t.before, t.after, t.cause)
        for t in log.catalog.history.of(name)
        if not t.service_id
    ]


def test_a_policy_is_stored_with_its_position() -> None:
    log = CatalogDriver()
    outcome = log.set_policy("web", P2C)

    assert outcome == Outcome(Code.OK, log.position)
    assert log.catalog.policies.get("web") == PolicyRecord(P2C, log.position, T0_MS)
    assert log.catalog.policies.names() == ["web"]
    assert log.catalog.policies.get("api") is None


def test_a_policy_does_not_need_an_instance() -> None:
    log = CatalogDriver()
    log.set_policy("web", P2C)
    log.register("a")
    log.deregister("a")

    assert log.catalog.policies.names() == ["web"]
    assert log.catalog.names() == ()


def test_a_policy_is_not_replaced_if_another_one_was_expected() -> None:
    log = CatalogDriver()
    assert log.set_policy("web", P2C, expected=512).code is Code.POLICY_CHANGED
    assert log.set_policy("web", P2C, expected=0).code is Code.OK
    first = log.position

    assert log.set_policy("web", WEIGHTED, expected=0).code is Code.POLICY_CHANGED
    assert log.set_policy("web", None, expected=first - 1).code is Code.POLICY_CHANGED
    assert log.set_policy("web", WEIGHTED, expected=first).code is Code.OK
    assert log.set_policy("web", P2C).code is Code.OK


def test_a_policy_can_be_removed_once() -> None:
    log = CatalogDriver()
    log.set_policy("web", P2C)

    assert log.set_policy("web", None) == Outcome(Code.OK)
    assert log.set_policy("web", None).code is Code.UNCHANGED
    assert (log.catalog.policies.names(), log.catalog.policies.get("web")) == ([], None)


def test_the_number_of_policies_is_limited() -> None:
    log = CatalogDriver(Limits(policies=1))
    log.set_policy("web", P2C)

    assert log.set_policy("api", P2C).code is Code.TOO_MANY_POLICIES
    assert log.set_policy("web", WEIGHTED).code is Code.OK
    log.set_policy("web", None)
    assert log.set_policy("api", P2C).code is Code.OK


def test_a_policy_changes_the_index_of_its_service_only() -> None:
    log = CatalogDriver()
    log.register("a")
    log.register("b", name="api")
    api = log.catalog.service("api")
    log.set_policy("web", P2C)
    view = log.catalog.service("web")

    assert view is not None
    assert view.index == log.catalog.service_index("web") == log.index
    assert log.catalog.service("api") is api


def test_changes_of_policy_are_in_the_history() -> None:
    log = CatalogDriver(schema=11)
    log.set_policy("web", P2C)
    log.register("a")
    log.set_policy("web", WEIGHTED)
    log.set_policy("web", None)

    assert lines(log) == [
        ("policy:default", "policy:set", "policy set"),
        ("policy:set", "policy:set", "policy replaced"),
        ("policy:set", "policy:default", "policy removed"),
    ]
    assert ServiceName("web") in log.catalog.history.names()
