"""Which key a path names. The tests with Consul's server compare the usual ones."""

import orjson
import pytest

from registry.http.access import token_file
from registry.http.access.gate import Gate
from registry.http.access.grants import Permission
from tests.support.api.consul import running_consul
from tests.support.api.harness import Answer, Harness

both_paths = pytest.mark.parametrize("plain", [False, True], ids=["fast", "aiohttp"])


async def send(api: Harness, line: bytes, more: bytes = b"") -> Answer:
    """Client libraries would clean or escape the path."""
    return await api.send(line + b" HTTP/1.1\r\nHost: a\r\n" + more)


async def keys(api: Harness) -> list[str]:
    return orjson.loads((await api.get("/v1/kv/?keys")).body)


@pytest.mark.slow
@both_paths
@pytest.mark.parametrize(
    ("path", "key"),
    [
        (b"a%2fb%252F+%20", "a/b%2F+ "),
        (b"100%", "100%"),
        (b"%C3%A9%0A", "é\n"),
        (b"v1/kv/%25", "v1/kv/%"),
        (b".a/..b/.../", ".a/..b/.../"),
    ],
)
async def test_a_path_is_unescaped_once(plain: bool, path: bytes, key: str) -> None:
    async with running_consul(plain=plain) as api:
        assert (await send(api, b"PUT /v1/kv/" + path)).body == b"true"

        assert await keys(api) == [key]
        assert (await send(api, b"GET /v1/kv/" + path)).status == 200


@both_paths
async def test_a_path_with_an_empty_variable_changes_nothing(plain: bool) -> None:
    async with running_consul(plain=plain) as api:
        await api.request("PUT", "/v1/kv/a/b")
        for path in (b"/", b"%2F", b"a//", b"a//b", b"a/./", b"a/..", b"c/../a/b"):
            for line in (b"PUT /v1/kv/%b", b"DELETE /v1/kv/%b?recurse"):
                assert (await send(api, line % path)).status == 400
        assert (await send(api, b"DELETE /v1/kv?recurse")).status == 400

        assert await keys(api) == ["a/b"]


async def test_the_right_counts_for_the_key_that_is_read() -> None:
    token, digest = token_file.mint()
    entry = token_file.entry("a", {Permission.READ_KEYS: ["a/*"]}, admin=False)
    gate, header = Gate(), f"X-Consul-Token: {token}\r\n".encode()
    async with running_consul(gate=gate) as api:
        for key in ("a/b", "b"):
            await api.request("PUT", f"/v1/kv/{key}")
        gate.renew(token_file.read(entry % digest))

        assert (await send(api, b"GET /v1/kv/a//b", header)).status == 200
        assert (await send(api, b"GET /v1/kv/a/../b", header)).status == 403
        assert (await send(api, b"GET /v1/kv/a/../b?keys", header)).status == 404


@pytest.mark.parametrize(
    "target",
    [b"kv/%FF", b"kv/\xff", b"kv/\xff%41", b"kv/a?release=\xff", b"session/renew/\xff"],
)
async def test_bytes_that_are_no_text_cause_no_defect(target: bytes) -> None:
    async with running_consul() as api:
        assert (await send(api, b"PUT /v1/" + target)).status < 500

        assert await keys(api) == []
