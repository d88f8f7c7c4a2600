"""Bad input over HTTP: always a problem document, never a stack trace, never a 500."""

from collections.abc import AsyncIterator

import pytest

from tests.support.api.harness import running


@pytest.mark.parametrize(
    ("raw", "code"),
    [
        (b"", "invalid_json"),
        (b"{", "invalid_json"),
        (b"[]", "invalid_json"),
        (b"\xff\xfe{}", "invalid_json"),
        (b'{"name": "\xff"}', "invalid_json"),
        (b'{"port": NaN}', "invalid_json"),
        (b"[" * 30_000, "invalid_json"),
        (b'{"name": "web", "host": "h", "port": "$PORT"}', "invalid_field"),
        (b'{"name": "a/b", "host": "h", "port": 8500}', "invalid_field"),
    ],
)
async def test_a_bad_body_is_400(raw: bytes, code: str) -> None:
    async with running() as harness:
        answer = await harness.request("POST", "/register", raw=raw)

    assert answer.status == 400
    assert answer.code == code


async def test_an_error_names_the_invalid_field() -> None:
    async with running() as harness:
        answer = await harness.register({"name": "web", "host": "h", "port": 70_000})

    assert answer.json["field"] == "port"
    assert answer.json["detail"] == "port must be from 1 to 65535"


async def test_json_is_accepted_with_any_content_type() -> None:
    async with running() as harness:
        answer = await harness.request(
            "POST",
            "/register",
            raw=b'{"name": "web", "host": "h", "port": 1}',
            headers={"Content-Type": "application/x-www-form-urlencoded"},
        )

    assert answer.status == 200


@pytest.mark.parametrize("chunked", [False, True])
async def test_a_body_over_64_kib_is_413(chunked: bool) -> None:
    async with running() as harness:
        body = b" " * (64 * 1024 + 1)
        raw = _pieces(body) if chunked else body
        answer = await harness.request("POST", "/register", raw=raw)

    assert answer.status == 413
    assert answer.code == "body_too_large"
    assert "65536" in str(answer.json["detail"])


@pytest.mark.parametrize(
    ("method", "path", "allow"),
    [
        ("OPTIONS", "/services/web", "GET, HEAD"),
        ("GET", "/register", "POST"),
        ("POST", "/deregister/x", "DELETE"),
        ("HEAD", "/heartbeat/x", "POST"),
    ],
)
async def test_a_wrong_method_is_405_with_allow(
    method: str, path: str, allow: str
) -> None:
    async with running() as harness:
        answer = await harness.request(method, path)

    assert answer.status == 405
    assert answer.headers["Allow"] == allow
    if method != "HEAD":
        assert answer.code == "method_not_allowed"


@pytest.mark.parametrize("path", ["/nope", "//register", "/docs/", "/a%00b"])
async def test_an_unknown_path_is_404(path: str) -> None:
    async with running() as harness:
        answer = await harness.send(f"GET {path} HTTP/1.1\r\nHost: x\r\n".encode())

    assert answer.status == 404
    assert answer.code == "not_found"
    assert ("//" in str(answer.json["detail"])) == ("//" in path)


@pytest.mark.parametrize("name", ["%2Fetc", "%FF", "a%20b", "x" * 300, "%C3%A9"])
async def test_a_name_that_cannot_exist_is_400(name: str) -> None:
    async with running() as harness:
        answer = await harness.send(
            f"GET /services/{name} HTTP/1.1\r\nHost: x\r\n".encode()
        )

    assert answer.status == 400
    assert (answer.code, answer.json["field"]) == ("invalid_field", "service_name")


@pytest.mark.parametrize(
    "query",
    ["limit=0", "limit=1001", "limit=x", "min_index=-1", "consistent=maybe"],
)
async def test_an_invalid_option_is_400(query: str) -> None:
    async with running() as harness:
        answer = await harness.get(f"/services?{query}")

    assert answer.status == 400
    assert answer.json["field"] == query.partition("=")[0]


@pytest.mark.parametrize(
    "head",
    [
        b"\x16\x03\x01\x02\x00\x01\x00\r\n",
        b"GET / HTTP/9.9\r\n",
        b"POST /register HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n",
        b"POST /register HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\n"
        b"Transfer-Encoding: chunked\r\n",
    ],
)
async def test_bytes_that_are_no_http_get_a_problem_document(head: bytes) -> None:
    async with running() as harness:
        answer = await harness.send(head)

    assert answer.status == 400
    assert answer.code == "malformed_request"
    assert b"Traceback" not in answer.body


@pytest.mark.parametrize(
    "head",
    [
        b"GET /health HTTP/1.1\r\nHost: x\r\nX: " + b"y" * 9000 + b"\r\n",
        b"GET /" + b"y" * 9000 + b" HTTP/1.1\r\nHost: x\r\n",
        b"GET /health HTTP/1.1\r\nHost: x\r\n" + b"X: y\r\n" * 100,
    ],
    ids=["a long header", "a long path", "many headers"],
)
async def test_a_giant_head_is_431(head: bytes) -> None:
    async with running() as harness:
        answer = await harness.send(head)
        metrics = (await harness.get("/metrics")).body.decode()

    assert (answer.status, answer.code) == (431, "head_too_large")
    assert "64 headers" in str(answer.json["detail"])
    assert 'route="unmatched",status="4xx"' in metrics


async def test_a_body_with_broken_chunks_is_400() -> None:
    async with running() as harness:
        answer = await harness.send(
            b"POST /register HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n",
            b"zz\r\n",
        )

    assert answer.status == 400
    assert answer.code == "malformed_request"


@pytest.mark.slow
async def test_a_defect_is_500_with_only_an_id() -> None:
    async with running() as harness:
        harness.consensus.breaks = RuntimeError("secret")
        answer = await harness.register()

    assert answer.status == 500
    assert answer.code == "internal_error"
    assert len(str(answer.json["error_id"])) == 12
    assert b"secret" not in answer.body


async def _pieces(body: bytes) -> AsyncIterator[bytes]:
    """Make the client send chunks, without a length."""
    yield body
