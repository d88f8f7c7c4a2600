"""Refusals: bounded in number and size, found by name, id or host."""

import msgspec

from registry.diagnosis.refusals import KEPT, Refusal, Refusals, Warned


def _refusal(number: int, name: str = "web") -> Refusal:
    return Refusal(
        at_ms=number,
        peer="10.0.0.9",
        request="POST /register",
        name=name,
        code="invalid_field",
        detail="port is missing",
    )


def test_the_newest_are_kept_and_come_first() -> None:
    refusals = Refusals()
    for number in range(KEPT + 5):
        refusals.note(_refusal(number))

    assert len(refusals) == KEPT
    assert [r.at_ms for r in refusals.latest(limit=2)] == [KEPT + 4, KEPT + 3]


def test_they_are_found_by_name() -> None:
    refusals = Refusals()
    refusals.note(_refusal(1, "web"))
    refusals.note(_refusal(2, "api"))

    assert [r.at_ms for r in refusals.latest("web")] == [1]
    assert refusals.latest("web2") == []


def test_they_are_found_by_host_in_any_spelling() -> None:
    refusals = Refusals()
    for at_ms, host in enumerate(("[FD00::A]", "fd00:0::a", "fd00::b", "")):
        refusals.note(msgspec.structs.replace(_refusal(at_ms, "web"), host=host))

    assert [r.at_ms for r in refusals.latest("fd00::a")] == [1, 0]


def test_a_token_in_the_place_of_an_id_is_not_kept() -> None:
    refusals = Refusals()
    token = "srt_" + "x1Y" * 14
    sent = {"peer": "10.0.0.7", "request": "POST /heartbeat/{service_id}"}
    refusals.note(
        Refusal(**sent, service_id=token, at_ms=1, code="x", detail=f"no {token}")
    )
    refusals.warn(Warned(**sent, name=token, text="odd"), at_ms=1)

    assert "x1Y" not in repr(refusals.latest())
    assert "x1Y" not in repr(refusals.warnings(["10.0.0.7"], 1))
