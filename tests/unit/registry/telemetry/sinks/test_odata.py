"""The metadata and the answers of an OData service."""

from contextlib import suppress
from random import Random

import orjson
import pytest

from registry.telemetry.sinks.entry import read
from registry.telemetry.sinks.odata import judge, judge_batch, writes
from registry.telemetry.sinks.odata_batch import (
    JSON,
    MULTIPART,
    BatchResponse,
    decode,
    encode,
)
from registry.telemetry.sinks.odata_model import parse
from registry.telemetry.sinks.sink import (
    Destination,
    Rejected,
    SinkError,
    TooLarge,
    Unavailable,
)
from tests.support.sinks.fake import log_line

HEAD = '<edmx:Edmx Version="4.0" xmlns:edmx="e"><Schema Namespace="L" xmlns="d">'
SET = '<EntityContainer><EntitySet Name="Logs" EntityType="L.Log"/></EntityContainer>'
KEY = '<EntityType Name="Log"><Key><PropertyRef Name="event_id"/></Key>'
NAMES = ("event_id", "timestamp", "level", "service", "message")
PROPERTIES = "".join(f'<Property Name="{n}" Type="Edm.String"/>' for n in NAMES)
END = "</Schema></edmx:Edmx>"
PLAIN = f"{HEAD}{SET}{KEY}{PROPERTIES}</EntityType>{END}"
ENTRY = read(log_line(1, service_name="web"))


def shown(text: str) -> str:
    """Return the text unchanged."""
    return text


def test_entries_are_cut_to_the_columns_of_the_service() -> None:
    narrow = PLAIN.replace('"message" Type', '"message" MaxLength="4" Type')
    model = parse(narrow.encode(), "Logs")
    (request,) = writes(model, [ENTRY], "PUT")

    assert model.missing == ("service_id", "service_name", "node", "seq", "attributes")
    assert request.url == f"Logs('{ENTRY.event_id}')"
    assert request.body == {
        "event_id": ENTRY.event_id,
        "timestamp": ENTRY.timestamp,
        "level": "info",
        "service": "service-registry",
        "message": "Serv",
    }


def test_a_key_of_two_fields_is_in_the_path() -> None:
    both = KEY.replace("</Key>", '<PropertyRef Name="timestamp"/></Key>')
    typed = PLAIN.replace(KEY, both).replace("Edm.String", "Edm.Guid")

    assert parse(typed.encode(), "Logs").address(ENTRY) == (
        f"Logs(event_id={ENTRY.event_id},timestamp=2026-01-22T23%3A54%3A00.000Z)"
    )


def test_the_action_ingest_is_found_by_its_parameter() -> None:
    row = f'<ComplexType Name="Row">{PROPERTIES}</ComplexType>'
    action = '<Action Name="ingest"><Parameter Name="rows" Type="{}"/></Action>'
    with_action = PLAIN.replace(END, row + action + END)
    one, many = with_action.format("L.Row"), with_action.format("Collection(L.Row)")

    assert parse(one.encode(), "Logs").parameter == ""
    assert parse(many.encode(), "Logs").parameter == "rows"


@pytest.mark.parametrize(
    ("document", "reason"),
    [
        ("<html>", "not XML"),
        (PLAIN.replace("4.0", "1.0"), "does not speak OData V4"),
        (PLAIN.replace('"Logs"', '"Books"'), "no entity set Logs; it has: Books"),
        (PLAIN.replace('Name="message"', 'Name="text"'), "Logs has no message"),
        (PLAIN.replace('Ref Name="event_id"', 'Ref Name="ID"'), "is ID, not event_id"),
        (PLAIN.replace("L.Log", "L.Other"), "Logs has no event_id"),
    ],
)
def test_an_unsuitable_entity_set_is_refused_with_a_reason(
    document: str, reason: str
) -> None:
    with pytest.raises(ValueError, match=reason):
        parse(document.encode(), "Logs")


@pytest.mark.parametrize(
    ("status", "body", "kind"),
    [
        (302, b"", Unavailable),
        (400, b"", Rejected),
        (401, b"", Unavailable),
        (403, b"", Unavailable),
        (404, b"", Unavailable),
        (413, b"", TooLarge),
        (429, b"", Unavailable),
        (429, b'{"error":{"code":"BATCH_TOO_MANY_REQ","message":"m"}}', TooLarge),
        (500, b"", Rejected),
        (503, b"", Unavailable),
    ],
)
def test_each_http_status_has_its_error(
    status: int, body: bytes, kind: type[SinkError]
) -> None:
    with pytest.raises(kind):
        judge(status, body, shown)


def test_one_refused_request_refuses_the_batch() -> None:
    error = {"error": {"message": "too long"}}
    parts = [{"status": 204}, {"status": 400, "body": error}, {"status": 204}]
    with pytest.raises(Rejected, match="400: too long") as refusal:
        judge_batch(JSON, orjson.dumps({"responses": parts}), 3, shown)

    assert not refusal.value.may_be_the_sink
    judge_batch(JSON, orjson.dumps({"responses": parts[:1]}), 1, shown)
    with pytest.raises(Unavailable):
        judge_batch(JSON, b"<html>", 1, shown)


def test_a_missing_answer_counts_as_unavailable() -> None:
    parts = [{"status": 204}, {"status": 204}]
    for answered in range(2):
        with pytest.raises(Unavailable):
            judge_batch(JSON, orjson.dumps({"responses": parts[:answered]}), 2, shown)


def test_a_multipart_answer_is_read_whole_or_as_one_refusal() -> None:
    one = (
        b"content-type: application/http\r\ncontent-transfer-encoding: binary\r\n\r\n"
        b"HTTP/1.1 %b\r\ncontent-type: application/json\r\n\r\n%b\r\n"
    )
    group = (
        b"content-type: multipart/mixed; boundary=g\r\n\r\n--g\r\n%b--g\r\n%b--g--\r\n"
    )
    created, gone = one % (b"201 Created", b"{}"), one % (b"204 No Content", b"")
    whole = b"--b\r\n" + group % (created, gone) + b"--b--"
    refused = b"--b\r\n" + one % (b"400 Bad Request", b'{"error":1}') + b"--b--"
    kind = f"{MULTIPART}; boundary=b"

    assert [reply.status for reply in decode(kind, whole)] == [201, 204]
    assert decode(kind, refused) == [BatchResponse(400, b'{"error":1}')]
    with pytest.raises(ValueError, match="status"):
        decode(kind, whole.replace(b"HTTP/1.1 ", b""))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
def test_no_changed_answer_has_another_effect_than_an_error(seed: int) -> None:
    random = Random(seed)
    model = parse(PLAIN.encode(), "Logs")
    kind, body = encode(writes(model, [ENTRY] * 3, "PUT"), MULTIPART)
    body = body.replace(b"PUT Logs", b"HTTP/1.1 204 Logs")
    for _ in range(50):
        changed = bytearray(body)
        for _ in range(random.randrange(1, 20)):
            changed[random.randrange(len(changed))] = random.randrange(256)
        with suppress(SinkError):
            judge_batch(kind, bytes(changed), 3, shown)


def test_a_password_in_an_answer_is_hidden() -> None:
    target = Destination("https://h/x", "u", "hunter2")
    said = target.without_secrets(
        "x" * 296 + " hunter2 and dTpodW50ZXIy", "dTpodW50ZXIy"
    )

    assert "hun" not in said
    assert "dTp" not in said
    assert "hunter2" not in repr(target)
