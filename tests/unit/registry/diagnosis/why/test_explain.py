"""One replica's answer to `registry why`: what matches, the findings and the advice."""

import asyncio

import pytest

from registry.diagnosis.why.explainer import MAX_INSTANCES, MAX_NAMES
from registry.model import BreakerState, Check, ServiceName, Status
from registry.replication.upgrade import FINALIZE
from registry.state.catalog.commands import Drain, Key
from registry.state.catalog.limits import MAX_HISTORY_OF_SERVICE
from registry.state.catalog.policies.policy import Policy, Route, Share, Subset
from tests.support.catalog_driver import T0_MS, CatalogDriver
from tests.unit.registry.diagnosis.why.explaining import Asked

FIRST: Key = (ServiceName("web"), "web-1", 80)


async def test_a_mistyped_name_suggests_the_right_one() -> None:
    asked = Asked()
    asked.driver.register("a", "billing")
    found = await asked.why.explain("biling")

    assert found.matched == "nothing"
    assert found.nearest == ("billing",)
    assert asked.codes(found) == ["unknown"]
    assert "billing" in found.findings[0].advice


async def test_a_healthy_service_has_no_findings() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "web-1", 80)
    matches = [(await asked.why.explain(q)) for q in ("web", "a", "web-1:80")]

    assert [m.matched for m in matches] == ["service", "registration", "address"]
    assert [m.healthy for m in matches] == [1, 1, 1]
    assert [m.findings for m in matches] == [()] * 3


async def test_each_cause_has_its_advice() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "web-1", 80)
    causes = {
        "check_failed: connect refused (3 of 3)": "is it listening on web-1:80",
        "check_failed: timed out (3 of 3)": "check.timeout_seconds",
        "check_failed: timed out after 5 s (3 of 3)": "machines reach web-1:80?",
        "check_failed: no answer to connect (3 of 3)": "machines reach web-1:80?",
        "check_failed: 503 (3 of 3)": "must answer with success",
        "check_failed: closed without an answer (3 of 3)": "https://web-1:80/",
        "check_failed: connection reset (3 of 3)": "https://web-1:80/",
        "check_failed: not HTTP (3 of 3)": "grpc or tcp",
        "flapping: 5 changes in 150 s; must pass for 30 s": "pass and fail in turn",
        "unreachable from a only: connect refused": "network of the one that",
        "lease_expired: no heartbeat for 300 s": "/heartbeat/a every 100 s",
        "lease_expired: no heartbeat or passing check for 300 s; before: check_failed: "
        "connect refused (3 of 3)": "it returns when its check passes",
    }
    for cause, advice in causes.items():
        asked.driver.set_status("a", Status.HEALTHY)
        asked.driver.set_status("a", Status.UNHEALTHY, cause)
        found = await asked.why.explain("web")
        assert asked.codes(found) == ["none_healthy", "unhealthy"]
        assert cause in found.findings[1].text
        assert advice in found.findings[1].advice


async def test_a_loopback_address_is_not_advised_against_loopback() -> None:
    asked = Asked()
    for host, is_warned in (("127.0.0.1", False), ("10.0.0.1", True)):
        asked.driver.register("a", "web", host, 80)
        asked.driver.set_status(
            "a", Status.UNHEALTHY, "check_failed: connect refused (3 of 3)"
        )
        found = await asked.why.explain("a")
        assert ("not only on 127.0.0.1" in found.findings[-1].advice) is is_warned


async def test_the_advice_for_grpc_names_the_grpc_service() -> None:
    asked = Asked()
    check = Check(kind="grpc", path="billing.v1")
    asked.driver.register("a", "web", "web-1", 80, check=check)
    asked.driver.set_status("a", Status.UNHEALTHY, "check_failed: NOT_SERVING (3 of 3)")
    found = await asked.why.explain("web")

    assert found.findings[1].advice.startswith("billing.v1 must answer SERVING")


async def test_a_drained_instance_names_the_undrain_command() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "web-1", 80)
    keys = ((ServiceName("web"), "web-1", 80),)
    asked.driver.apply(Drain(keys=keys, reason="new disk", at_ms=T0_MS))
    found = await asked.why.explain("web")

    assert asked.codes(found) == ["none_healthy", "draining"]
    assert "new disk" in found.findings[1].text
    assert found.findings[1].advice == "registry undrain a"
    assert [i for i, _ in found.drains] == ["a"]


async def test_two_services_at_one_address_are_a_finding() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "pod", 80)
    asked.driver.register("b", "db", "pod", 80)
    found = await asked.why.explain("pod:80")

    assert found.total == 2
    assert asked.codes(found) == ["shared_address"]


async def test_an_address_is_found_in_any_spelling() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "[::1]", 80)
    asked.driver.register("b", "api", "Web-1", 80)
    asked.driver.register("c", "db", "[::2]", 80)
    asked.driver.expire("c")
    queries = ("[::1]:80", "0::1:80", "http://web-1:80/", "WEB-1:80", "::2:80")
    found = [await asked.why.explain(query) for query in queries]

    assert [f.matched for f in found] == ["address"] * 5
    assert [f.names for f in found] == [("web",)] * 2 + [("api",)] * 2 + [("db",)]
    assert [len(f.history) for f in found] == [1, 1, 1, 1, 2]


async def test_a_host_shows_all_its_instances() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "Pod-1", 80)
    asked.driver.register("b", "db", "pod-1", 81)
    asked.driver.register("c", "db", "pod-2", 81)
    asked.driver.set_status("b", Status.UNHEALTHY, "check_failed: 503")
    found = await asked.why.explain("pod-1")

    assert (found.matched, found.names) == ("host", ("web", "db"))
    assert (found.total, found.healthy) == (2, 1)
    assert {line.service_id for line in found.history} == {"a", "b"}
    assert asked.codes(found) == ["unhealthy"]
    assert (await asked.why.explain("pod-3")).matched == "nothing"


async def test_the_services_of_an_address_are_bounded() -> None:
    asked = Asked()
    for n in range(2 * MAX_NAMES):
        asked.driver.register(f"i{n}", f"svc-{n}", "pod", 80)
    found = await asked.why.explain("pod:80")

    assert (found.total, len(found.names)) == (2 * MAX_NAMES, MAX_NAMES)
    assert found.findings[0].text.endswith("svc-6, svc-7 and 92 more")


async def test_a_missing_time_from_an_older_version_is_left_out() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "web-1", 80)
    asked.driver.register("b", "web", "web-1", 81, at_ms=0)
    asked.driver.checked("b", Status.UNHEALTHY, "check_failed: 503", at_ms=0)
    found = await asked.why.explain("web")

    assert found.findings[0].text == "web-1:81 is unhealthy: check_failed: 503"


async def test_a_refused_registration_names_the_client_and_the_rule() -> None:
    asked = Asked()
    asked.refuse("invalid_field", "port must be from 1 to 65535")
    found = await asked.why.explain("web")

    assert asked.codes(found) == ["unknown", "refused"]
    assert "port must be from 1 to 65535" in found.findings[1].text
    assert "10.0.0.9" in found.findings[1].text


async def test_a_pending_upgrade_names_the_finalize_command() -> None:
    asked = Asked()
    asked.refuse("upgrade_pending", "it needs schema 5")
    found = await asked.why.explain("web")

    assert FINALIZE in found.findings[1].advice


async def test_an_answer_is_bounded_but_counts_all_instances() -> None:
    asked = Asked()
    for n in range(MAX_INSTANCES + 10):
        asked.driver.register(f"i{n}", "web", f"h{n}")
    found = await asked.why.explain("web")

    assert len(found.instances) == MAX_INSTANCES
    assert found.total == found.healthy == MAX_INSTANCES + 10


async def test_instances_with_problems_come_first() -> None:
    asked = Asked()
    for n in range(MAX_INSTANCES + 10):
        asked.driver.register(f"i{n}", "web", f"h{n}")
    sick = f"i{MAX_INSTANCES + 5}"
    asked.driver.set_status(sick, Status.UNHEALTHY, "check_failed: 503 (3 of 3)")
    found = await asked.why.explain("web")

    assert asked.codes(found) == ["unhealthy"]
    assert found.instances[0].registration.service_id == sick
    assert len(found.instances) == MAX_INSTANCES


async def test_a_service_s_own_report_is_not_taken_for_a_failed_check() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "web-1", 80)
    for note in ("connection to the database refused", "unreachable from here"):
        cause = f"reported unhealthy by heartbeat: {note}"
        asked.driver.set_status("a", Status.HEALTHY)
        asked.driver.set_status("a", Status.UNHEALTHY, cause)
        found = await asked.why.explain("web")
        assert "the service sent this status" in found.findings[1].advice


async def test_a_replica_says_that_it_has_not_caught_up() -> None:
    asked = Asked()
    asked.consensus.not_caught_up()
    assert asked.codes(await asked.why.explain("web"))[0] == "not_caught_up"


async def test_the_search_for_similar_names_does_not_block_the_loop() -> None:
    asked = Asked()
    for n in range(1_000):
        asked.driver.register(f"i{n}", f"web-{n}", f"h{n}")
    turns = 0

    async def count_turns() -> None:
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    counting = asyncio.create_task(count_turns())
    await asked.why.explain("wbe-17")
    counting.cancel()

    assert turns >= 3


async def test_an_expired_registration_shows_the_time_and_the_cause() -> None:
    asked = Asked()
    asked.driver.register("a", "web")
    asked.driver.expire("a")
    for query in ("web", "a"):
        found = await asked.why.explain(query)
        assert found.total == 0
        assert asked.codes(found) == ["none_left", "expired"]
        assert "2023-11-14T" in found.findings[1].text
        assert "is it still running" in found.findings[1].advice


async def test_a_returned_registration_is_not_gone() -> None:
    asked = Asked()
    asked.driver.register("a", "web")
    asked.driver.expire("a")
    asked.driver.renew("a")
    found = await asked.why.explain("web")

    assert found.gone == ()
    assert len(found.history) == 3


async def test_one_of_several_registrations_of_an_instance_shows_its_end() -> None:
    asked = Asked()
    asked.driver.register("a", "web")
    asked.driver.register("b", "web")
    asked.driver.expire("a")
    found = await asked.why.explain("a")

    assert asked.codes(found) == ["none_left", "expired"]
    assert "lease_expired: no heartbeat for 300 s" in found.findings[1].text


async def test_an_end_long_ago_is_still_known() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "web-1", 80)
    asked.driver.register("b", "web", "web-2", 80)
    asked.driver.expire("a")
    for n in range(MAX_HISTORY_OF_SERVICE):
        asked.driver.set_status("b", (Status.UNHEALTHY, Status.HEALTHY)[n % 2])
    for query in ("a", "web-1:80"):
        found = await asked.why.explain(query)
        assert asked.codes(found) == ["none_left", "expired"]


async def test_a_host_without_instances_shows_their_ends() -> None:
    asked = Asked()
    asked.driver.register("a", "web", "Pod-1", 80)
    asked.driver.register("b", "db", "pod-1", 81)
    asked.driver.register("c", "db", "pod-2", 81)
    asked.driver.expire("a", "b")
    found = await asked.why.explain("pod-1")

    assert (found.matched, set(found.names)) == ("host", {"web", "db"})
    assert asked.codes(found) == ["none_left", "expired", "expired"]


def filled(log: CatalogDriver) -> None:
    """Register two instances."""
    log.register("a", "web", "web-1", 80)
    log.register("b", "web", "web-2", 80)


@pytest.mark.parametrize(
    ("state", "word"),
    [
        (BreakerState.OPEN, "is cut off since 2023-11-14T22:13:20Z: failure_rate"),
        (BreakerState.HALF_OPEN, "gets only trial calls since"),
        (BreakerState.FORCED_OPEN, "by an operator since"),
        (BreakerState.DISABLED, "switched off"),
        (BreakerState.MONITOR, "only monitors"),
    ],
)
async def test_each_state_of_a_breaker_has_its_text_and_advice(
    state: BreakerState, word: str
) -> None:
    asked = Asked()
    filled(asked.driver)
    asked.driver.set_breaker(FIRST, state)
    found = await asked.why.explain("web")

    assert asked.codes(found) == [f"breaker_{state.value}"]
    assert word in found.findings[0].text
    assert found.findings[0].text.startswith("web-1:80 ")
    assert found.findings[0].advice
    assert found.history[0].after == f"breaker:{state.value}"


async def test_a_closed_breaker_is_not_a_finding() -> None:
    asked = Asked()
    filled(asked.driver)
    asked.driver.set_breaker(FIRST, BreakerState.OPEN)
    asked.driver.set_breaker(FIRST, BreakerState.CLOSED, "3 of 3 calls went well")
    found = await asked.why.explain("web-1:80")

    assert found.findings == ()
    assert [t.after for t in found.history][:2] == ["breaker:closed", "breaker:open"]


async def test_panic_is_a_finding() -> None:
    asked = Asked()
    filled(asked.driver)
    asked.driver.set_breaker(FIRST, BreakerState.OPEN)
    asked.driver.deregister("b")
    found = await asked.why.explain("a")

    assert asked.codes(found) == ["panic", "breaker_open"]
    assert found.findings[0].text.startswith("web: ")


async def test_a_policy_change_is_only_in_the_history_of_the_service() -> None:
    asked = Asked()
    filled(asked.driver)
    asked.driver.set_policy("web", Policy())
    of_service = await asked.why.explain("web")
    of_instance = await asked.why.explain("a")

    assert of_service.history[0].after == "policy:set"
    assert of_service.gone == of_instance.gone == ()
    assert [t.after for t in of_instance.history] == ["healthy"]


V1, V2, V3 = (Subset(version=f"v{number}") for number in (1, 2, 3))


@pytest.mark.parametrize(
    ("routes", "is_named"),
    [
        ((Route(split=(Share(V2, 90), Share(V3, 10))),), True),
        ((Route(subset=V2), Route(subset=V1)), True),
        ((Route(split=(Share(V1, 10), Share(V2, 90))),), False),
        ((Route({"user": "test"}, V2),), False),
        ((Route({"user": "test"}, V1), Route(subset=V2)), False),
    ],
)
async def test_an_instance_that_fits_no_route_is_named(routes, is_named) -> None:
    asked = Asked()
    asked.driver.register("a", version="v1")
    asked.driver.set_policy("web", Policy(routes=routes))
    texts = [one.text for one in (await asked.why.explain("web")).findings]

    assert texts == ["web: no route of its policy leads to web-1:8500"] * is_named
