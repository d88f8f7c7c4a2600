"""Input from broken encoders, and input that is meant to do harm.

One table for each way in. Each row is refused with a code, and the field at fault, or
taken for what it is.
"""

import gzip

import orjson

from tests.support.api.harness import Answer, running

TAKEN = "taken"

# Fields, after good ones, of a registration.
BODIES = {
    # Text that could end a header, a line of a log, or a path.
    '"name": "a\\r\\nX-Evil: 1"': "invalid_field name",
    '"name": "../../etc/passwd"': "invalid_field name",
    '"name": ".."': "invalid_field name",
    '"name": "a\\u0000"': "invalid_field name",
    '"name": "\\u0430pple"': "invalid_field name",
    '"service_id": "a/../b"': "invalid_field service_id",
    '"service_id": "a\\nb"': "invalid_field service_id",
    '"zone": "\\u202egnp.exe"': "invalid_field zone",
    '"version": "1\\u001b[2J"': "invalid_field version",
    '"tags": ["a\\r\\nb"]': "invalid_field tags",
    '"metadata": {"a\\r\\nb": 1}': "invalid_field metadata",
    '"metadata": {"note": "a\\r\\nX-Evil: 1"}': TAKEN,
    # Hosts that mean another one to some programs, and to no two the same.
    '"host": "10.0.0.1\\r\\nHost: evil"': "invalid_field host",
    '"host": "good@evil"': "invalid_field host",
    '"host": "evil/x"': "invalid_field host",
    '"host": "ev\\nil/"': "invalid_field host",
    '"host": "127.1"': "invalid_field host",
    '"host": "0251.0376.0251.0376"': "invalid_field host",
    '"host": "\\uff11\\uff10.0.0.1"': "invalid_field host",
    '"host": "169.254.169.254", "check": {}': "address_denied host",
    '"host": "::ffff:169.254.169.254", "check": {}': "address_denied host",
    # Checks stay with the instance.
    '"health_endpoint": "//evil/"': "invalid_field health_endpoint",
    '"health_endpoint": "http://h:80@evil/"': "invalid_field health_endpoint",
    '"health_endpoint": "http://evil\\\\@h:80/"': "invalid_field health_endpoint",
    '"health_endpoint": "/a HTTP/1.1\\r\\nHost: evil"': "invalid_field health_endpoint",
    '"health_endpoint": "gopher://h:80/"': "invalid_field health_endpoint",
    '"health_endpoint": "../admin"': "invalid_field health_endpoint",
    '"health_endpoint": "/../admin"': TAKEN,  # Its own, which it could name as well.
    '"check": {"path": "http://evil:80/"}': "invalid_field check.path",
    # Numbers that are none, or too many digits.
    '"ttl_seconds": NaN': "invalid_json",
    '"ttl_seconds": Infinity': "invalid_json",
    '"ttl_seconds": 1e999': "invalid_json",
    '"weight": 1' + "0" * 5_000: "invalid_json",
    '"weight": 18446744073709551616': "invalid_field weight",
    '"metadata": {"k": 1e-999}': TAKEN,
    # JSON that parsers disagree on, or fall over.
    '"zone": "\\ud800"': "invalid_json",
    '"metadata": {"\\udfff": 1}': "invalid_json",
    '"x": ' + "[" * 20_000 + "]" * 20_000: "invalid_json",
    '"x": ' + '{"x":' * 5_000 + "1" + "}" * 5_000: "invalid_json",
    '"port": 0, "port": 80': TAKEN,  # The last one counts, as everywhere.
    '"port": 80, "port": 0': "invalid_field port",
    '"name": "web", /* and */ "port": 80': "invalid_json",
}

TARGETS = {
    b"GET /services/%0d%0aX-Evil:%201": "invalid_field service_name",
    b"GET /services/..%2f..%2fetc%2fpasswd": "invalid_field service_name",
    b"GET /services/%2e%2e": "invalid_field service_name",
    b"GET /services/../health": "not_found",
    b"GET /../../etc/passwd": "not_found",
    b"POST /heartbeat/%0d%0aX-Evil:%201": "unknown_service_id",
    b"POST /heartbeat/..%2fregister": "unknown_service_id",
    b"DELETE /deregister/%00": "unknown_service_id",
    b"POST /hosts/%0d%0aevil/drain": "invalid_field host",
    b"GET /locks/%0d%0aX-Evil:%201": "invalid_field lock",
    b"PUT /locks/*/a": "invalid_field lock",
    b"PUT /locks/a/..%2fb": "invalid_field id",
    b"PUT /locks/a/b?ttl%0d%0aX-Evil:%201=1": "invalid_field ttl\r\nX-Evil: 1",
    b"DELETE /locks/a?fence=%D9%A3": "invalid_field fence",
    b"GET /services?min_index=%D9%A3": "invalid_field min_index",
    b"GET /services?limit=1" + b"0" * 5_000: "invalid_field limit",
    b"GET /breakers?after=a/h:%D9%A3": "invalid_field after",
    b"GET /why?q=" + b"x" * 513: "invalid_field q",
    # Text to look for may be any: it is found nowhere, and shown as JSON.
    b"GET /why?q=%0d%0aX-Evil:%201": TAKEN,
    b"GET /why?q=%ED%A0%80": TAKEN,
    b"GET /services/web?tag=%00&metadata.%FF=%0d%0a": TAKEN,
    b"GET /refusals?name=%FF": TAKEN,
}

# Beside ``GET /events``.
HEADERS = {
    b"Last-Event-ID: cafe-" + b"9" * 20: "invalid_field last_event_id",
    b"Last-Event-ID: ../..": "invalid_field last_event_id",
    b"Last-Event-ID: a\x00b": "malformed_request",
    b"Host: a\r\nHost: b": "malformed_request",
    b"X: a\r\n folded": "malformed_request",
    b"Expect: a miracle": "bad_request",
    b"Expect: \xe3": "bad_request",
}


def outcome(answer: Answer) -> str:
    """Return the code and the field of a refusal, or that there was none.

    Whatever it is, nothing of a request ever becomes a header.
    """
    assert "X-Evil" not in answer.headers
    if answer.status < 400:
        return TAKEN
    assert answer.status != 500
    return f"{answer.code} {answer.json.get('field', '')}".rstrip()


async def test_strange_registrations_are_refused_or_stored_literally() -> None:
    async with running() as harness:
        found = {}
        for fields in BODIES:
            body = f'{{"name": "web", "host": "h", "port": 80, {fields}}}'
            answer = await harness.request("POST", "/register", raw=body.encode())
            found[fields] = outcome(answer)

    assert found == BODIES


async def test_metadata_with_line_breaks_is_returned_unchanged() -> None:
    note = {"note": "a\r\nX-Evil: 1"}
    async with running() as harness:
        await harness.register(
            {"name": "web", "host": "h", "port": 1, "metadata": note}
        )
        listed = await harness.get("/services/web?metadata.note=a%0d%0aX-Evil:%201")

    assert outcome(listed) == TAKEN
    assert orjson.dumps({"metadata": note})[1:-1] in listed.body


async def test_strange_paths_and_options_are_harmless() -> None:
    async with running() as harness:
        found = {
            target: outcome(await harness.send(target + b" HTTP/1.1\r\nHost: x\r\n"))
            for target in TARGETS
        }

    assert found == TARGETS


async def test_invalid_headers_are_refused() -> None:
    async with running() as harness:
        head = b"GET /events HTTP/1.1\r\n"
        found = {}
        for header in HEADERS:
            host = b"" if header.startswith(b"Host") else b"Host: x\r\n"
            answer = await harness.send(head + host + header + b"\r\n")
            found[header] = outcome(answer)

    assert found == HEADERS


async def test_a_compressed_body_is_never_unpacked() -> None:
    async with running() as harness:
        answer = await harness.request(
            "POST",
            "/register",
            raw=gzip.compress(b" " * 10_000_000),
            headers={"Content-Encoding": "gzip"},
        )

    assert outcome(answer) == "encoded_body"
