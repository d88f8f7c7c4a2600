"""Requests that are nearly right: the same answer, or a warning with the cause."""

import random
from typing import Any

import orjson
import pytest
from aiohttp import ClientSession
from aiohttp.test_utils import make_mocked_request
from yarl import URL

from registry.protocols.native.hints.nearly_right import corrected
from tests.support.api.harness import Answer, Harness, running
from tests.support.examples import examples

BLUE = {
    "name": "web",
    "host": "10.0.0.1",
    "port": 1,
    "service_id": "blue",
    "tags": ["blue"],
    "zone": "eu",
    "version": "v2",
    "metadata": {"env": "live"},
}
PLAIN = {"name": "web", "host": "10.0.0.1", "port": 2, "service_id": "plain"}


async def _fill(harness: Harness) -> None:
    for body in (BLUE, PLAIN):
        assert (await harness.register(body)).status == 200


def _listed(answer: Answer) -> set[str]:
    assert answer.status == 200, answer.body
    instances: Any = answer.json["instances"]
    return {instance["service_id"] for instance in instances}


def _warnings(answer: Answer) -> list[str]:
    texts: Any = answer.json["warnings"]
    return list(texts)


@pytest.mark.parametrize(
    "query",
    [
        "Tag=blue",
        "tag[]=blue",
        "tag%5B0%5D=blue",
        "metadata[env]=live",
        "Metadata.env=live",
        "status=all&amp;zone=eu",
        "ZONE=eu",
        "version=v2",
        "minIndex=1&zone=eu",
    ],
)
async def test_another_spelling_of_an_option_has_the_same_effect(query: str) -> None:
    async with running() as harness:
        await _fill(harness)
        answers = [await harness.get(f"/services/web?{query}") for _ in range(3)]

    for answer in answers:
        assert _listed(answer) == {"blue"}
        assert "warnings" not in answer.json


@pytest.mark.parametrize(
    ("query", "warning"),
    [
        ("Status=sick", "Status has no effect: status must be one of"),
        ("minIndex=x&Zone=eu", "minIndex has no effect: min_index must be a whole"),
        ("min_index=1&minIndex=2", "minIndex is no option of"),
    ],
)
async def test_a_wrong_value_under_another_spelling_is_ignored_as_before(
    query: str, warning: str
) -> None:
    async with running() as harness:
        await _fill(harness)
        answer = await harness.get(f"/services/web?{query}")

    assert _listed(answer) == ({"blue"} if "Zone" in query else {"blue", "plain"})
    assert _warnings(answer)[0].startswith(warning)


@pytest.mark.parametrize(
    ("query", "warning"),
    [
        (
            "tags=blue",
            "tags is no option of GET /services/{service_name}: did you mean tag?",
        ),
        ("metdata.env=x", "did you mean metadata.KEY?"),
        (
            "service=a",
            "service is no option of GET /services/{service_name}, so it has",
        ),
        ("version=", "version is empty: it was ignored"),
    ],
)
async def test_an_option_that_was_probably_meant_is_reported_each_time(
    query: str, warning: str
) -> None:
    """Also from the second time on, when the fast path could answer."""
    async with running() as harness:
        await _fill(harness)
        answers = [await harness.get(f"/services/web?{query}") for _ in range(3)]

    for answer in answers:
        assert _listed(answer) == {"blue", "plain"}
        (told,) = _warnings(answer)
        assert warning in told


async def test_an_empty_filter_says_what_it_does() -> None:
    async with running() as harness:
        await _fill(harness)
        zone = await harness.get("/services/web?zone=")
        tag = await harness.get("/services/web?tag=")

    assert (_listed(zone), _listed(tag)) == ({"plain"}, set())
    assert _warnings(zone) == ["zone is empty: only instances without a zone match"]
    assert _warnings(tag) == ["tag is empty: no instance has an empty tag"]


@pytest.mark.parametrize("query", ["_=17", "utm_source=x", "nocache", "x-trace-id=1"])
async def test_what_caches_and_proxies_add_is_ignored_in_silence(query: str) -> None:
    async with running() as harness:
        await _fill(harness)
        answer = await harness.get(f"/services/web?{query}")

    assert _listed(answer) == {"blue", "plain"}
    assert "warnings" not in answer.json


@pytest.mark.parametrize(
    "request_", ["/instances/blue/drain?seconds=60", "/heartbeat/blue?Status=unhealthy"]
)
async def test_a_field_of_the_body_in_the_query_is_reported(request_: str) -> None:
    async with running() as harness:
        await _fill(harness)
        answer = await harness.request("POST", request_)

    assert answer.status == 200
    assert "send it in the JSON body" in _warnings(answer)[0]


async def test_a_stream_and_a_list_have_the_warning_in_a_header() -> None:
    async with running() as harness:
        targets = await harness.get("/sd/prometheus?tags=blue")
        url = f"{harness.url}/events?services=web"
        async with ClientSession() as session, session.get(url) as events:
            pass

    assert "did you mean tag?" in targets.headers["X-Registry-Warning"]
    assert "did you mean service?" in events.headers["X-Registry-Warning"]


@pytest.mark.parametrize("path", ["/services/web", "/route/web"])
async def test_metadata_needs_its_prefix_to_filter(path: str) -> None:
    async with running() as harness:
        await _fill(harness)
        answer = await harness.get(f"{path}?env=prod&_=17")
        right = await harness.get(f"{path}?metadata.env=live")

    assert _warnings(answer) == ["env is no option: did you mean metadata.env?"]
    assert "warnings" not in right.json


@pytest.mark.parametrize(
    ("path", "advice"),
    [
        ("/route/web?strategy=weighted", "did you mean policy?"),
        ("/services/web?dc=eu", "did you mean zone?"),
        ("/services?name=web", "GET /services/NAME"),
    ],
)
async def test_words_of_other_software_are_understood(path: str, advice: str) -> None:
    async with running() as harness:
        await _fill(harness)
        answer = await harness.get(path)

    assert advice in _warnings(answer)[0]


async def test_a_name_from_an_empty_variable_is_doubted() -> None:
    async with running() as harness:
        answers = [await harness.get("/services/undefined") for _ in range(2)]
        unfilled = await harness.get("/services/%7Bname%7D")
        shell = await harness.get("/services/$NAME")

    for answer in answers:
        assert _warnings(answer)[0].endswith("a variable has no value")
    assert (unfilled.status, shell.status) == (404, 400)
    for answer in (unfilled, shell):
        assert "a placeholder that was not replaced" in str(answer.json["detail"])


async def test_a_header_of_a_call_is_an_attribute() -> None:
    async with running() as harness:
        await _fill(harness)
        picked = await harness.get("/route/web?header.X-Canary=1")

    assert "did you mean attr.header.X-Canary?" in _warnings(picked)[0]


async def test_the_page_may_show_one_service() -> None:
    async with running() as harness:
        page = await harness.get("/?service=web")

    assert page.status == 200
    assert "X-Registry-Warning" not in page.headers


@pytest.mark.parametrize(
    ("query", "warning"),
    [
        ("zone=undefined", "zone is undefined: a variable has no value"),
        ("tag=%22blue%22", "tag has quotes around its value: leave them out"),
        ("version=$VERSION", "version: it is a placeholder that was not replaced"),
    ],
)
async def test_a_value_that_cannot_be_meant_is_reported(
    query: str, warning: str
) -> None:
    async with running() as harness:
        await _fill(harness)
        answer = await harness.get(f"/services/web?{query}")

    assert _listed(answer) == set()
    assert _warnings(answer) == [warning]


@pytest.mark.parametrize("end", ["%0A", "%0d%0a", "%20", "%20/"])
async def test_blanks_and_line_breaks_at_the_end_make_no_difference(end: str) -> None:
    async with running() as harness:
        await _fill(harness)
        found = await harness.send(
            f"GET /services/web{end} HTTP/1.1\r\nHost: x\r\n".encode()
        )

    assert _listed(found) == {"blue", "plain"}


async def test_a_slash_at_the_end_makes_no_difference() -> None:
    async with running() as harness:
        registered = await harness.request("POST", "/register/", body=BLUE)
        beat = await harness.request("POST", "/heartbeat/blue/")
        found = await harness.get("/services/web/?tag=blue")
        every = await harness.get("/services/")
        left = await harness.request("DELETE", "/deregister/blue/")

    assert registered.json["service_id"] == "blue"
    assert (beat.status, left.status) == (200, 200)
    assert _listed(found) == {"blue"}
    assert orjson.loads(every.body)["services"][0]["service_name"] == "web"
    assert "for one, its name" in _warnings(every)[0]


@pytest.mark.parametrize(
    ("body", "warns"), [(b'{"tag": "blue"}', True), (b"{}", False)]
)
async def test_the_ignored_body_of_a_get_is_reported(
    body: bytes, *, warns: bool
) -> None:
    async with running() as harness:
        await _fill(harness)
        answers = [
            await harness.request("GET", "/services/web", raw=body) for _ in range(2)
        ]

    for answer in answers:
        assert _listed(answer) == {"blue", "plain"}
        assert ("warnings" in answer.json) == warns


@pytest.mark.slow
def test_any_query_is_corrected_once_and_known_options_stay_as_they_are() -> None:
    chance = random.Random(7)
    pieces = [
        "tag",
        "metadata",
        ".",
        "[",
        "]",
        "0",
        "=",
        "&",
        "amp;",
        "%5B",
        "%00",
        "+",
    ]
    pieces += ["Zone", "min-index", "é", "%FF", "/", "?", ";", "consistent"]
    for _ in range(examples(3_000)):
        query = "".join(chance.choices(pieces, k=chance.randint(0, 12)))
        url = URL(f"/services/web?tag=a%2Cb&{query}")
        once = corrected(make_mocked_request("GET", str(url)))
        again = corrected(once)

        assert again is once
        assert once.query.getall("tag")[0] == "a,b"
        assert sorted(once.query.values()) == sorted(url.query.values())
