"""Policies over HTTP: read, set on a condition, refused with every mistake."""

import pytest

from bench.fakes.catalog import AgreedMachine
from registry.routing.policies.document import full
from registry.state.catalog.limits import Limits
from registry.state.catalog.policies.policy import DEFAULT
from tests.support.api.policies_app import Served, open_ms, served

PATH = "/services/web/policy"
FAST = {"breaker": {"open_ms": 1_000}}


async def put(at: Served, body: object, **headers: str) -> int:
    """Set the policy; return the status of the answer."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return (await at.request("PUT", PATH, body, headers=named)).status


async def test_a_service_without_a_policy_shows_the_defaults() -> None:
    async with served() as at:
        answer = await at.get(PATH)

    assert answer.status == 200
    assert answer.headers["ETag"] == '"cafe-0"'
    assert answer.headers["X-Registry-Index"] == "0"
    assert answer.json == {
        "service_name": "web",
        "default": True,
        "position": 0,
    } | full(DEFAULT)


async def test_a_policy_is_set_whole_and_shown_with_its_defaults() -> None:
    async with served() as at:
        await at.request("PUT", PATH, {"balancing": {"policy": "p2c"}})
        put = await at.request("PUT", PATH, FAST)
        got = await at.get(PATH)

    assert (put.status, put.json) == (200, got.json)
    assert put.headers["X-Registry-Index"] == "2"
    assert put.headers["ETag"] == got.headers["ETag"] == '"cafe-512"'
    assert (open_ms(got.json), got.json["balancing"]) == (
        1_000,
        full(DEFAULT)["balancing"],
    )
    assert (got.json["default"], got.json["position"]) == (False, 512)
    assert "updated_at" in got.json


async def test_a_policy_that_has_changed_is_not_overwritten() -> None:
    async with served() as at:
        seen = (await at.get(PATH)).headers["ETag"]
        first = await put(at, FAST, If_Match=seen)
        second = await at.request("PUT", PATH, {}, headers={"If-Match": seen})
        deleted = await at.request("DELETE", PATH, headers={"If-Match": seen})
        now = await at.get(PATH)
        third = await put(at, {}, If_Match=now.headers["ETag"])

    assert (first, third) == (200, 200)
    assert (second.status, second.code) == (412, "policy_changed")
    assert (deleted.status, deleted.code) == (412, "policy_changed")
    assert open_ms(now.json) == 1_000


async def test_a_policy_that_was_read_can_be_sent_back() -> None:
    async with served() as at:
        await at.request("PUT", PATH, {})
        read = (await at.get(PATH)).json
        mine = await at.request("PUT", PATH, read | FAST)
        theirs = await at.request("PUT", PATH, read)
        both = await at.request("PUT", PATH, mine.json, headers={"If-Match": "*"})
        torn = await at.request(
            "PUT", PATH, both.json, headers={"If-Match": 'W/"cafe-512"'}
        )
        now = await at.get(PATH)

    assert (mine.status, both.status) == (200, 200)
    assert (theirs.status, theirs.code) == (412, "policy_changed")
    assert (torn.status, torn.code) == (412, "policy_changed")
    assert open_ms(now.json) == 1_000


async def test_a_conditional_write_sees_all_earlier_writes() -> None:
    async with served() as at:
        barriers = at.cases.consensus.barriers
        await put(at, FAST)
        without = at.cases.consensus.barriers - barriers
        await put(at, FAST, If_Match='W/"cafe-256"')

    assert (without, at.cases.consensus.barriers - barriers) == (0, 1)


async def test_a_policy_can_be_written_only_if_there_is_none() -> None:
    async with served() as at:
        first = await put(at, FAST, If_None_Match="*")
        second = await put(at, {}, If_None_Match="*")
        whatever = await put(at, {}, If_Match="*")

    assert (first, second, whatever) == (200, 412, 200)


@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"If-Match": 'W/"beef-0"'}, 412),
        ({"If-Match": '"cafe-512", W/"cafe-256"'}, 412),
        ({"If-Match": '"cafe-0", 0'}, 400),
        ({"If-Match": "0"}, 400),
        ({"If-Match": f'"cafe-{"9" * 30}"'}, 400),
        ({"If-Match": "*", "If-None-Match": "*"}, 400),
        ({"If-None-Match": 'W/"cafe-0"'}, 400),
        ({"If-Match": '"cafe-0"'}, 200),
        ({"If-Match": 'W/"cafe-0"'}, 200),  # of an earlier version
        ({"If-Match": '"cafe-0-gzip"'}, 200),  # through Apache
        ({"If-Match": '"cafe-256", "beef-1", "cafe-0"'}, 200),
    ],
)
async def test_an_invalid_or_false_condition_changes_nothing(
    headers: dict[str, str], status: int
) -> None:
    async with served() as at:
        answer = await at.request("PUT", PATH, FAST, headers=headers)
        now = await at.get(PATH)

    assert answer.status == status
    assert now.json["default"] is (status != 200)


async def test_a_removed_policy_leaves_the_defaults() -> None:
    async with served() as at:
        await at.request("PUT", PATH, FAST)
        first = await at.request("DELETE", PATH)
        second = await at.request("DELETE", PATH)
        now = await at.get(PATH)

    assert (first.status, second.status) == (200, 200)
    assert first.json == second.json == now.json
    assert now.json["default"] is True
    assert first.headers["ETag"] == now.headers["ETag"] == '"cafe-0"'
    assert first.headers["X-Registry-Index"] == "2"


async def test_an_invalid_policy_gets_all_mistakes_and_changes_nothing() -> None:
    wrong = {
        "service_name": "api",
        "position": "now",
        "breaker": {"open_ms": 5},
        "failover": ["web"],
        "lb": {},
    }
    async with served() as at:
        answer = await at.request("PUT", PATH, wrong)
        now = await at.get(PATH)

    assert (answer.status, answer.code) == (400, "invalid_policy")
    assert answer.json["detail"] == (
        "service_name must be web, as in the path; "
        "position must be a whole number from 0, or left out; "
        "lb is not a field of a policy; "
        "breaker.open_ms must be a whole number from 100 to 3600000; "
        "failover[0] may not be the service itself"
    )
    mistakes = answer.json["mistakes"]
    assert isinstance(mistakes, list)
    assert "; ".join(mistakes) == answer.json["detail"]
    assert now.json["default"] is True


@pytest.mark.parametrize("raw", [b"", b"{", b"[]", b'{"breaker": NaN}', b"\xff"])
async def test_a_body_that_is_no_json_object_is_refused(raw: bytes) -> None:
    async with served() as at:
        answer = await at.request("PUT", PATH, raw=raw)

    assert (answer.status, answer.code) == (400, "invalid_json")


async def test_an_unchanged_policy_is_304() -> None:
    async with served() as at:
        etag = (await at.get(PATH)).headers["ETag"]
        same = await at.get(PATH, {"If-None-Match": etag})
        await at.request("PUT", PATH, {})
        other = await at.get(PATH, {"If-None-Match": etag})

    assert (same.status, same.body) == (304, b"")
    assert other.status == 200


async def test_reads_have_the_wanted_consistency() -> None:
    async with served(request_deadline_s=0.05) as at:
        await at.request("PUT", PATH, FAST)
        barriers = at.cases.consensus.barriers
        consistent = await at.get(f"{PATH}?consistent=true")
        ahead = await at.get(f"{PATH}?min_index=9")
        wrong = await at.get(f"{PATH}?min_index=x")
        at.cases.consensus.not_caught_up()
        behind = await at.get(PATH)
        stale = await at.get(f"{PATH}?stale=true")

    assert consistent.status == 200
    assert at.cases.consensus.barriers == barriers + 1
    assert (ahead.status, ahead.code) == (504, "index_not_reached")
    assert (wrong.status, wrong.code) == (400, "invalid_field")
    assert (behind.status, behind.code) == (503, "not_caught_up")
    assert (stale.status, stale.headers["X-Registry-Stale"]) == (200, "true")


async def test_without_a_leader_a_write_waits_and_says_so() -> None:
    async with served(request_deadline_s=0.05) as at:
        at.cases.consensus.has_leader = False
        plain = await at.request("PUT", PATH, FAST)
        conditional = await at.request(
            "PUT", PATH, FAST, headers={"If-Match": 'W/"cafe-0"'}
        )
        deleted = await at.request("DELETE", PATH)

    codes = [answer.code for answer in (plain, conditional, deleted)]
    assert codes == ["no_leader"] * 3


async def test_the_number_of_policies_is_bounded() -> None:
    async with served(machine=AgreedMachine(Limits(policies=1))) as at:
        first = await at.request("PUT", PATH, FAST)
        await at.request("PUT", "/services/reserve/policy", FAST)
        second = await at.request("PUT", "/services/api/policy", FAST)
        again = await at.request("PUT", PATH, {})

    assert (first.status, again.status) == (200, 200)
    assert (second.status, second.code) == (507, "too_many_policies")


async def test_an_invalid_service_name_is_refused() -> None:
    async with served() as at:
        answer = await at.request("PUT", "/services/.hidden/policy", {})

    assert (answer.status, answer.code) == (400, "invalid_field")
