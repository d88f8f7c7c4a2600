"""Options of a pick: a query and JSON mean the same."""

import orjson
import pytest
from yarl import URL

from registry.discovery.reads import EVERY, InstanceFilter
from registry.errors import InvalidField, InvalidJson
from registry.protocols.native.messages import route_options
from registry.routing.picks.request import PickRequest


def _by_query(query: str) -> PickRequest:
    return route_options.by_query("web", URL(f"/route/web?{query}", encoded=True).query)


def _many(picks: object) -> list[object]:
    return list(route_options.many(orjson.dumps({"picks": picks})))


def test_a_pick_without_options_is_plain() -> None:
    assert _by_query("") == PickRequest("web")
    assert _by_query("unknown=option") == PickRequest("web")
    assert _by_query("unknown=option").filters is EVERY


def test_a_query_and_json_give_the_same_request() -> None:
    query = (
        "policy=p2c&key=k&zone=z&version=v1&tag=b&tag=a&metadata.gpu=true&metadata.n=1.5"
        "&attr.header.x-canary=1&exclude=one,two&exclude=h:80&n=3&lease=1&lease_ms=200"
    )
    document = {
        "service": "web",
        "policy": "p2c",
        "key": "k",
        "zone": "z",
        "version": "v1",
        "tags": ["a", "b", "a"],
        "metadata": {"n": 1.5, "gpu": True},
        "attrs": {"header.x-canary": "1"},
        "exclude": ["one", "two", "h:80"],
        "n": 3,
        "lease": True,
        "lease_ms": 200,
        "unknown": "field",
    }
    wanted = PickRequest(
        "web",
        policy="p2c",
        key="k",
        zone="z",
        filters=InstanceFilter(
            None, ("a", "b"), (("version", "v1"),), (("gpu", "true"), ("n", "1.5"))
        ),
        attributes={"header.x-canary": "1"},
        exclude=frozenset(["one", "two", "h:80"]),
        count=3,
        lease_ms=200,
    )

    assert _by_query(query) == wanted
    assert _many([document]) == [wanted]


def test_fields_may_be_spelled_as_in_java() -> None:
    noted: list[str] = []
    body = b'{"Picks": [{"Service": "web", "leaseMs": "200", "zones": "a"}]}'

    assert route_options.many(body, noted.append) == [PickRequest("web", lease_ms=200)]
    assert noted == ["zones is unknown: did you mean zone?"]


def test_null_means_absent_also_inside_a_field() -> None:
    fields = {"tags": [None], "exclude": [None, "one"], "zone": None, "n": None}
    maps = {"metadata": {"env": None}, "attrs": {"user": None, "method": "GET"}}
    wanted = PickRequest(
        "web", exclude=frozenset(["one"]), attributes={"method": "GET"}
    )

    assert _many([{"service": "web", **fields, **maps}]) == [wanted]


@pytest.mark.parametrize(
    ("query", "lease_ms"),
    [
        ("lease", 30_000),
        ("lease=TRUE", 30_000),
        ("lease_ms=100", 100),
        ("lease=0", 0),
        ("lease=false&lease_ms=100", 0),
    ],
)
def test_a_lease_is_optional(query: str, lease_ms: int) -> None:
    assert _by_query(query).lease_ms == lease_ms


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("service", None),
        ("service", 7),
        ("policy", 7),
        ("key", 7),
        ("zone", "z\n"),
        ("version", ["v1"]),
        ("tags", "a"),
        ("tags", [1]),
        ("metadata", ["k"]),
        ("metadata", {"k": []}),
        ("attrs", {"k": []}),
        ("attrs", {"k" * 129: "v"}),
        ("exclude", "one"),
        ("n", True),
        ("n", 1.5),
        ("n", 11),
        ("lease", 2),
        ("lease_ms", "soon"),
    ],
)
def test_an_invalid_pick_does_not_affect_the_others(field: str, value: object) -> None:
    first, second = _many([{"service": "web", field: value}, {"service": "web"}])

    assert isinstance(first, InvalidField)
    assert first.field == field
    assert second == PickRequest("web")


def test_a_wrong_value_that_released_versions_ignored_does_not_spoil_a_pick() -> None:
    noted: list[str] = []
    body = orjson.dumps({"picks": [{"service": "web", "Policy": "best", "Zone": 1}]})

    assert route_options.many(body, noted.append) == [PickRequest("web")]
    assert [text.split(":")[0] for text in noted] == [
        "Policy does not count",
        "Zone does not count",
    ]


def test_several_picks_have_no_explanation() -> None:
    assert _many([{"service": "web", "explain": True}]) == [PickRequest("web")]


def test_a_body_without_a_list_of_picks_is_refused() -> None:
    with pytest.raises(InvalidJson):
        route_options.many(b"[")
    for count in (0, 101):
        with pytest.raises(InvalidField):
            _many([{"service": "web"}] * count)
    with pytest.raises(InvalidField):
        _many("web")
