"""Which policy documents are valid, and what they mean."""

import json
from collections.abc import Iterator

import msgspec
import pytest

from registry.routing.policies.document import difference, full
from registry.routing.policies.fields import MAX_MISTAKES
from registry.routing.policies.rules import MAX_POLICY_BYTES, read
from registry.selection.balancing import POLICIES
from registry.state.catalog.policies.policy import (
    DEFAULT,
    BreakerMode,
    Policy,
    Share,
    Subset,
    WindowType,
)

LONG = "x" * 300
WRONG: tuple[tuple[str, object, str], ...] = (
    # balancing
    ("balancing", [], "balancing must be an object"),
    ("balancing.policy", "p3c", "balancing.policy must be one of (empty), round_robin"),
    ("balancing.policy", 1, "balancing.policy must be one of"),
    ("balancing.zone", "same", "balancing.zone must be one of prefer, require, ignore"),
    ("balancing.spill_factor", 0.9, "spill_factor must be a number from 1 to 10"),
    ("balancing.spill_factor", "1,5", "spill_factor must be a number from 1 to 10"),
    ("balancing.spill_factor", True, "spill_factor must be a number from 1 to 10"),
    ("balancing.slow_start_ms", -1, "must be a whole number from 0 to 3600000"),
    ("balancing.slow_start_min_pct", 0, "must be a whole number from 1 to 100"),
    ("balancing.panic_pct", 101, "must be a whole number from 0 to 100"),
    # breaker
    ("breaker.mode", "off", "breaker.mode must be one of enforce, monitor, disabled"),
    ("breaker.min_calls", 0, "must be a whole number from 1 to 1000000"),
    ("breaker.min_calls", True, "must be a whole number from 1 to 1000000"),
    ("breaker.min_calls", 20.5, "must be a whole number from 1 to 1000000"),
    ("breaker.failure_rate_pct", 0, "must be a whole number from 1 to 100"),
    ("breaker.slow_ms", 0, "must be a whole number from 1 to 3600000"),
    ("breaker.slow_rate_pct", 101, "must be a whole number from 0 to 100"),
    ("breaker.consecutive_errors", -1, "must be a whole number from 0 to 10000"),
    ("breaker.consecutive_connect_errors", 10_001, "a whole number from 0 to 10000"),
    (
        "breaker.open_ms",
        99,
        "breaker.open_ms must be a whole number from 100 to 3600000",
    ),
    ("breaker.open_multiplier", 0.5, "must be a number from 1 to 10"),
    ("breaker.open_max_ms", 90_000_000, "must be a whole number from 100 to 86400000"),
    ("breaker.open_max_ms", 4_999, "open_max_ms must be at least open_ms (5000)"),
    ("breaker.jitter_pct", 101, "must be a whole number from 0 to 100"),
    ("breaker.half_open_permits", 0, "must be a whole number from 1 to 1000"),
    ("breaker.half_open_successes", 0, "must be a whole number from 1 to 1000"),
    ("breaker.half_open_successes", 4, "may be at most half_open_permits (3)"),
    ("breaker.half_open_timeout_ms", 1_999, "a whole number from 2000 to 3600000"),
    ("breaker.max_ejection_pct", 101, "must be a whole number from 0 to 100"),
    ("breaker.min_healthy", -1, "must be a whole number from 0 to 10000"),
    ("breaker.half_open_on_check", 2, "half_open_on_check must be true or false"),
    ("breaker.error_statuses", "5xx", "error_statuses must be a list of at most 64"),
    ("breaker.error_statuses", ["600"], "error_statuses[0] must be a status, as 503"),
    ("breaker.error_statuses", ["500", 99], "error_statuses[1] must be a status"),
    ("breaker.error_statuses", [True], "error_statuses[0] must be a status"),
    ("breaker.error_statuses", ["501"], "ignore_statuses may not hold 501"),
    ("breaker", {"error_statuses": ["503"], "ignore_statuses": ["5xx"]},
     "ignore_statuses may not hold 5xx, as error_statuses holds 503"),
    ("breaker.ignore_statuses", ["5XX"], "ignore_statuses[0] must be a status"),
    ("breaker.ignore_statuses", ["501"] * 65, "ignore_statuses must be a list of at"),
    # breaker.window
    ("breaker.window", 30_000, "breaker.window must be an object"),
    ("breaker.window.type", "sliding", "breaker.window.type must be one of time, co"),
    ("breaker.window.size", 0, "window.size must be a whole number from 1 to 3600000"),
    ("breaker.window.size", 999, "window.size must be from 1000 to 3600000 if type is"),
    ("breaker.window.buckets", 101, "must be a whole number from 1 to 100"),
    ("breaker.window", {"size": 1_999, "buckets": 20}, "size must be at least 2000"),
    ("breaker.window", {"type": "count"}, "must be from 1 to 10000 if type is count"),
    (
        "breaker.window",
        {"type": "count", "size": 19},
        "breaker.min_calls may be at most window.size (19)",
    ),
    # retry
    ("retry.attempts", 0, "retry.attempts must be a whole number from 1 to 10"),
    ("retry.budget_pct", 101, "must be a whole number from 0 to 100"),
    ("retry.idempotent_only", "sometimes", "must be true or false"),
    ("retry.on", ["success"], "retry.on[0] must be one of connect_error, reset"),
    ("retry.on", {}, "retry.on must be a list of at most 64"),
    # routes
    ("routes", {}, "routes must be a list of at most 32"),
    ("routes", [{"subset": {}, "match": {"a": "b"}}] * 33, "must be a list of at most"),
    ("routes", [1], "routes[0] must be an object"),
    ("routes", [{}], "routes[0].subset or split must be given, and not both"),
    (
        "routes",
        [{"subset": {}, "split": [{"subset": {}, "pct": 100}]}],
        "routes[0].subset or split must be given, and not both",
    ),
    ("routes", [{"subset": {}}] * 2, "routes[0] takes every call"),
    (
        "routes",
        [
            {"subset": {}, "match": {"a": "1"}},
            {"subset": {}, "match": {"b": "1"}},
            {"subset": {}, "match": {"a": "1", "b": "2"}},
        ],
        "routes[2] gets no call: routes[0] takes each that it matches",
    ),
    (
        "routes",
        [
            {"subset": {}, "match": {"header.X-A": "1"}},
            {"subset": {}, "match": {"header.x-a": "1", "b": "2"}},
        ],
        "routes[1] gets no call: routes[0] takes each that it matches",
    ),
    (
        "routes",
        [{"subset": {}, "match": {"header.X-A": "1", "header.x-a": "2"}}],
        "routes[0].match has two values for one header",
    ),
    ("routes", [{"subset": {}, "match": ["a"]}], "match must be an object of at most"),
    ("routes", [{"subset": {}, "match": {"": "b"}}], "match must have names of 1 to"),
    ("routes", [{"subset": {}, "match": {"a\n": "b"}}], "must have names of 1 to 128"),
    ("routes", [{"subset": {}, "match": {"a": 1}}], "match.a must be a string of 0 to"),
    ("routes", [{"subset": {}, "match": {"a": LONG}}], "a string of 0 to 256 printab"),
    (
        "routes",
        [{"subset": {}, "match": {str(i): "" for i in range(17)}}],
        "match must be an object of at most 16 fields",
    ),
    ("routes", [{"split": [{"pct": 100}]}], "routes[0].split[0].subset is missing"),
    ("routes", [{"split": [{"subset": {}}]}], "routes[0].split[0].pct is missing"),
    ("routes", [{"split": [{"subset": {}, "pct": 99.9}]}], "(pct) that make 100"),
    (
        "routes",
        [{"split": [{"subset": {}, "pct": 100}, {"subset": {}, "pct": -1}]}],
        "split[1].pct must be a number from 0 to 100",
    ),
    ("routes", [{"split": [{"subset": {}, "pct": 5}] * 17}], "a list of at most 16"),
    ("routes", [{"subset": {"version": LONG}}], "subset.version must be a string of"),
    ("routes", [{"subset": {"zone": 1}}], "subset.zone must be a string of 0 to 128"),
    ("routes", [{"subset": {"tags": [""]}}], "subset.tags[0] must be a string of 1 to"),
    ("routes", [{"subset": {"tags": ["a"] * 17}}], "tags must be a list of at most 16"),
    ("routes", [{"subset": {"metadata": {"a": []}}}], "metadata.a must be a string of"),
    ("routes", [{"subset": {"metadata": {"a": 2**64}}}], "metadata.a must be a string"),
    ("routes", [{"subset": {"metadata": {"a": LONG * 4}}}], "metadata.a must be a str"),
    # failover
    ("failover", ["a", "b", "c", "d"], "failover must be a list of at most 3"),
    ("failover", ["a/b"], "failover[0] must have 1 to 255 letters (a-z, A-Z), digits"),
    ("failover", ["db", "web"], "failover[1] may not be the service itself"),
    # all of them
    ("breaker.opne_ms", 1, "breaker.opne_ms is not a field of a policy, did you mean"),
    ("lb", {}, "lb is not a field of a policy"),
    ("slowMs", 5, "slowMs is not a field of a policy, did you mean breaker.slow_ms?"),
    ("routes", [{"subset": {"label": "x"}}], "routes[0].subset.label is not a field"),
)  # fmt: skip


def document(path: str, value: object) -> dict[str, object]:
    """Return a document that says one thing."""
    for name in reversed(path.split(".")):
        value = {name: value}
    assert isinstance(value, dict)
    return value


def mistakes(of: object, name: str = "web") -> list[str]:
    """Return the mistakes of what must have some."""
    found = read(of, name)
    assert isinstance(found, list)
    return found


def policy(of: object) -> Policy:
    """Return the policy of what must be right."""
    found = read(of, "web")
    assert isinstance(found, Policy), found
    return found


@pytest.mark.parametrize(("path", "value", "rule"), WRONG)
def test_each_mistake_is_a_sentence_that_starts_with_the_path(
    path: str, value: object, rule: str
) -> None:
    (mistake,) = mistakes(document(path, value))

    assert mistake.startswith(path.partition(".")[0])
    assert rule in mistake
    assert ";" not in mistake


def paths(of: dict[str, object], path: str = "") -> Iterator[str]:
    """Walk the paths of all fields."""
    for name, value in of.items():
        if isinstance(value, dict):
            yield from paths(value, f"{path}{name}.")
        else:
            yield path + name


@pytest.mark.parametrize("path", [*paths(full(DEFAULT))])
def test_every_field_of_a_policy_has_a_rule(path: str) -> None:
    (mistake,) = mistakes(document(path, {"no": {"such": "value"}}))
    assert mistake.startswith(f"{path} must ")


def test_all_mistakes_are_reported_at_once() -> None:
    found = mistakes(
        {
            "breaker": {"open_ms": 1, "window": {"buckets": 0}, "slow": 1},
            "failover": ["web", ""],
            "balancing": {"policy": "none"},
        }
    )

    assert [mistake.split()[0] for mistake in found] == [
        "breaker.slow",
        "breaker.open_ms",
        "breaker.window.buckets",
        "failover[1]",
        "balancing.policy",
        "failover[0]",
    ]


def test_the_list_of_mistakes_is_bounded_and_counts_the_others() -> None:
    found = mistakes({str(n): 0 for n in range(MAX_MISTAKES + 7)})

    assert len(found) == MAX_MISTAKES + 1
    assert found[-1] == "and 7 more mistakes"


def test_unknown_names_are_cut_and_escaped() -> None:
    long, ugly, empty = mistakes({"x" * 60_000: 0, "a\x1b[2J": 0, "": 0})

    assert len(long) < 150
    assert long.startswith("xxx")
    assert ugly.startswith("'a\\x1b[2J' is not")
    assert empty.startswith("'' is not")


@pytest.mark.parametrize("wrong", [None, [], "{}", 1, True])
def test_a_policy_must_be_an_object(wrong: object) -> None:
    assert mistakes(wrong) == ["the policy must be a JSON object"]


def test_null_and_missing_fields_have_the_default() -> None:
    nothing = {"breaker": None, "routes": None, "balancing": {"policy": None}}

    assert policy(nothing) == policy({}) == DEFAULT


def test_a_policy_has_a_maximum_size() -> None:
    subset = {"metadata": {str(n): "x" * 1_024 for n in range(16)}}

    (mistake,) = mistakes({"routes": [{"subset": subset}]})
    assert mistake == f"the policy may have at most {MAX_POLICY_BYTES} bytes"


def test_defaults_take_no_room_in_the_log() -> None:
    few = policy({"breaker": {"open_ms": 1_000}})
    whole = policy(full(few))

    assert msgspec.json.encode(whole) == b'{"breaker":{"open_ms":1000}}'
    assert whole == few
    assert difference(full(whole), full(DEFAULT)) == {"breaker": {"open_ms": 1_000}}


def test_every_field_can_be_set() -> None:
    said = {
        "balancing": {"policy": next(iter(POLICIES)), "zone": "require"},
        "breaker": {
            "mode": "monitor",
            "window": {"type": "count", "size": 100},
            "error_statuses": [500, "502", "5xx", "502"],
        },
        "retry": {"on": ["timeout", "503"]},
        "routes": [
            {"match": {"header.x-canary": "1"}, "subset": {"version": "v2"}},
            {
                "split": [
                    {"subset": {"version": "v1", "metadata": {"n": 1}}, "pct": 95},
                    {"subset": {}, "pct": 5.0},
                ]
            },
        ],
        "failover": ["web-dr"],
    }

    taken = policy(said)

    assert taken.breaker.mode is BreakerMode.MONITOR
    assert taken.breaker.window.type is WindowType.COUNT
    assert taken.breaker.error_statuses == ("500", "502", "5xx")
    assert taken.routes[1].split == (
        Share(Subset(version="v1", metadata={"n": 1}), 95.0),
        Share(Subset(), 5.0),
    )
    assert taken.failover == ("web-dr",)
    assert (
        json.loads(json.dumps(difference(full(taken), full(DEFAULT))))["routes"]
        == said["routes"]
    )


def test_equal_numbers_are_written_the_same() -> None:
    shares = [{"subset": {}, "pct": -0.0}, {"subset": {}, "pct": 100}]
    taken = policy({"routes": [{"split": shares}]})

    assert [str(share.pct) for share in taken.routes[0].split] == ["0.0", "100.0"]


@pytest.mark.parametrize("policy_name", [*POLICIES, ""])
def test_every_balancing_policy_is_allowed(policy_name: str) -> None:
    assert policy({"balancing": {"policy": policy_name}}).balancing.policy == (
        policy_name
    )
