"""Requests that are probably not what was meant are answered, with a warning."""

import orjson
import pytest

from registry.diagnosis.refusals import KEPT, Refusals, Warned
from tests.support.api.harness import Answer, running

WEB = {"name": "web", "host": "10.0.0.1", "port": 80, "service_id": "web-1"}
DOUBT = "healthEndpont is unknown: did you mean health_endpoint?"


def warnings(answer: Answer) -> object:
    """Return the warnings in a JSON answer."""
    return answer.json.get("warnings")


@pytest.mark.parametrize("is_plain", [False, True])
async def test_a_mistyped_field_is_told_in_the_answer_and_by_why(
    is_plain: bool,
) -> None:
    async with running(plain=is_plain) as harness:
        answer = await harness.register({**WEB, "healthEndpont": "/ping"})
        why = (await harness.get("/why?q=web")).json

    assert answer.status == 200
    assert answer.json == {
        "service_id": "web-1",
        "status": "registered",
        "warnings": [DOUBT],
    }
    assert isinstance(why["findings"], list)
    (finding,) = [f for f in why["findings"] if f["code"] == "warned"]
    assert finding["text"].startswith("POST /register from 127.0.0.1 at ")
    assert finding["text"].endswith(DOUBT)


@pytest.mark.parametrize("is_plain", [False, True])
async def test_a_refusal_has_the_warnings_too(is_plain: bool) -> None:
    async with running(plain=is_plain) as harness:
        answer = await harness.register({"name": "web", "Address": "web-1", "port": 80})

    assert answer.code == "invalid_field"
    assert answer.json["detail"] == "host is missing"
    assert warnings(answer) == ["Address is unknown: did you mean host?"]


async def test_clean_answers_have_no_warnings() -> None:
    async with running() as harness:
        answer = await harness.register({**WEB, "owner": "shop team", "region": "eu"})
        why = (await harness.get("/why?q=web")).json

    assert answer.json == {"service_id": "web-1", "status": "registered"}
    assert why["findings"] == []


async def test_thousands_of_wrong_fields_make_a_short_answer() -> None:
    wrong = {f"nam{number}\n" + "e" * 50: 1 for number in range(800)}
    async with running() as harness:
        answer = await harness.register({**WEB, **wrong})
        kept = harness.cases.refusals.warnings({"web"}, KEPT)

    assert answer.status == 200
    assert len(answer.body) < 4_000
    assert len(kept) <= 10


def test_repeated_warnings_are_kept_once_and_the_oldest_go() -> None:
    refusals = Refusals()

    def warn(name: str, at_ms: int) -> bool:
        warned = Warned(peer="10.0.0.9", request="POST /x", name=name, text="odd")
        return refusals.warn(warned, at_ms)

    assert warn("first", 1)
    assert warn("second", 2)
    assert not warn("first", 3)
    assert [at_ms for _, at_ms in refusals.warnings({"10.0.0.9"}, 9)] == [3, 2]
    for number in range(KEPT - 1):
        warn(f"other-{number}", 4)
    assert refusals.warnings({"second"}, 9) == []
    assert len(refusals.warnings({"first"}, 9)) == 1


@pytest.mark.parametrize(
    ("body", "headers"),
    [
        (b"[]", {}),
        (b"{", {}),
        (b'{"status": "busy"}', {}),
        (b"x" * 70_000, {}),
        (b"\x1f\x8b", {"Content-Encoding": "gzip"}),
    ],
)
async def test_a_heartbeat_renews_the_lease_whatever_it_says(
    body: bytes, headers: dict[str, str]
) -> None:
    async with running() as harness:
        await harness.register(WEB)
        before = harness.cases.consensus.proposed[-1]
        beat = await harness.request(
            "POST", "/heartbeat/web-1", raw=body, headers=headers
        )
        renewal = harness.cases.consensus.proposed[-1]
        unknown = await harness.request("POST", "/heartbeat/web-2", raw=body)

    assert (beat.status, beat.json["status"]) == (200, "ok")
    assert warnings(beat)
    assert renewal != before
    assert unknown.code == "unknown_service_id"


@pytest.mark.slow
async def test_a_heartbeat_renews_the_lease_if_its_body_never_arrives(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("registry.http.connections.connection.LINGER_S", 0.1)
    head = b"POST /heartbeat/web-1 HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\n"
    async with running(body_within_s=0.05) as harness:
        await harness.register(WEB)
        beat = await harness.send(head, b"{")

    assert (beat.status, beat.json["status"]) == (200, "ok")
    assert warnings(beat)


async def test_a_charset_as_the_content_encoding_is_no_compression() -> None:
    async with running() as harness:
        body = orjson.dumps(WEB)
        headers = {"Content-Encoding": "UTF-8"}
        answer = await harness.request("POST", "/register", raw=body, headers=headers)

    assert answer.status == 200


async def test_a_database_with_a_check_of_another_software_is_not_asked_for_http() -> (
    None
):
    async with running() as harness:
        answer = await harness.register({**WEB, "check": {"type": "tcp"}})
        instance = (await harness.get("/instances/web-1")).json

    assert warnings(answer) == ['check was read as {"kind":"tcp"}']
    assert isinstance(instance["check"], dict)
    assert instance["check"]["kind"] == "tcp"
