"""Where a client finds its token, and which replicas get it."""

import asyncio
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from registry.client import AsyncRegistry, RegistryError
from registry.client.credentials import (
    FILE_SETTING,
    TOKEN_SETTING,
    Authorization,
    authorization,
)
from registry.commands.asking.replicas import TOKEN_WITHHELD
from registry.commands.failures import Unavailable
from registry.errors import TokenRequired
from tests.support.api.harness import running
from tests.support.api.tokens import TOKENS, gate_of
from tests.support.command_line import run, unused_url
from tests.support.fakes.earlier_registry import EarlierRegistry

HTTP, HTTPS = "http://a:8100", "https://a:8100"


@pytest.fixture(autouse=True)
def file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Name a file with a token, as a service is given one."""
    file = tmp_path / "shop.token"
    file.write_text("first\n")
    monkeypatch.delenv(TOKEN_SETTING, raising=False)
    monkeypatch.setenv(FILE_SETTING, str(file))
    return file


def test_newline_after_the_token_is_ignored() -> None:
    assert authorization("given\n") == {"Authorization": "Bearer given"}
    assert authorization() == {"Authorization": "Bearer first"}


@pytest.mark.parametrize(
    ("content", "wrong"),
    [
        ("", "is empty"),
        ('[[token]]\nname = "secret"\n', "is the server's token file"),
        ("sécret", "must contain exactly one token"),
        ("two secrets", "must contain exactly one token"),
        (b"s\xe9cret", "line 1, column 2: this is not UTF-8"),
        (None, "cannot be read: No such file"),
    ],
)
def test_message_for_a_bad_token_file_hides_its_content(
    file: Path, content: str | bytes | None, wrong: str
) -> None:
    if content is None:
        file.unlink()
    else:
        file.write_bytes(content if isinstance(content, bytes) else content.encode())
    with pytest.raises(ValueError, match=wrong) as raised:
        authorization()

    assert str(file) in str(raised.value)
    assert "cret" not in str(raised.value)


def test_a_token_in_place_of_its_file_is_not_repeated(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN_FILE", "eyJhbGciOi.c2VjcmV0/HVudGVyMg")
    with pytest.raises(ValueError, match="cannot be read") as refusal:
        authorization()

    assert "c2VjcmV0" not in str(refusal.value)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("text", ["first\r\n", '"first"', "Bearer first", " first "])
def test_the_token_is_found_in_what_shells_and_editors_save(
    file: Path, encoding: str, text: str
) -> None:
    file.write_bytes(text.encode(encoding))

    assert authorization() == {"Authorization": "Bearer first"}
    assert authorization(text) == {"Authorization": "Bearer first"}


def test_token_in_place_of_its_file_is_not_shown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(FILE_SETTING, "srt_pa55")
    with pytest.raises(ValueError, match="instead of a file name") as raised:
        authorization()

    assert "pa55" not in str(raised.value)


def test_file_in_place_of_its_token_is_named(
    file: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv(TOKEN_SETTING, str(file))
    with pytest.raises(ValueError, match=f"use {FILE_SETTING} for it"):
        authorization()
    monkeypatch.setenv(TOKEN_SETTING, "x" * 5_000)
    assert authorization()


@pytest.mark.slow
@pytest.mark.realtime
async def test_login_in_an_address_is_sent_and_never_shown() -> None:
    seen: list[str | None] = []

    async def answer(request: web.Request) -> web.Response:
        seen.append(request.headers.get("Authorization"))
        return web.Response(status=503)

    there = web.Application()
    there.router.add_route("*", "/{path:.*}", answer)
    async with TestServer(there) as server:
        url = str(server.make_url("")).replace("://", "://me:pa%2F55@")
        async with AsyncRegistry(url, timeout_s=1.0) as registry:
            with pytest.raises(RegistryError) as caught:
                await registry.discover("shop")

    assert set(seen) == {"Basic bWU6cGEvNTU="}
    assert "; http://127.0.0.1:" in str(caught.value)
    with pytest.raises(ValueError, match="is not the address") as wrong:
        AsyncRegistry("ftp://me:pa55@h")
    assert "pa55" not in str(wrong.value)


def test_token_is_not_sent_by_http_if_one_address_is_https() -> None:
    moving = Authorization([HTTPS, HTTP])

    assert moving.header(HTTP) == {}
    assert moving.header(HTTPS) == {"Authorization": "Bearer first"}
    assert Authorization([HTTP]).header(HTTP) == {"Authorization": "Bearer first"}


def put(file: Path, text: str) -> None:
    """Replace the token, as an operator does."""
    file.write_text(text)


async def test_token_can_be_replaced_while_the_service_runs(file: Path) -> None:
    put(file, TOKENS["shop"][0])
    gate = gate_of("shop")
    async with running(gate=gate) as harness, AsyncRegistry(harness.url) as registry:
        await registry.register("shop", "10.0.0.1", 80)
        put(file, "")
        assert len(await registry.discover("shop")) == 1
        put(file, TOKENS["ops"][0])
        gate.tokens = gate_of("ops").tokens
        assert len(await registry.discover("shop")) == 1


@pytest.mark.parametrize("command", ["services", "doctor", "why shop", "status"])
async def test_command_line_withholds_the_token_from_http_as_well(
    file: Path, command: str
) -> None:
    put(file, TOKENS["ops"][0])
    async with running(gate=gate_of("ops")) as harness:
        url, safe = harness.url, unused_url().replace("http:", "https:")
        moving, moved = [
            await asyncio.to_thread(run, urls, *command.split())
            for urls in (f"{safe},{url}", url)
        ]

    assert moving.exit_code == Unavailable.exit_code
    assert f"{url}: {TOKEN_WITHHELD}" in moving.output
    assert TOKEN_WITHHELD not in moved.output
    assert TokenRequired.code not in moved.output


async def test_import_does_not_send_the_token_to_the_earlier_registry(
    file: Path,
) -> None:
    put(file, TOKENS["ops"][0])
    earlier, heard = EarlierRegistry(), set()
    earlier.register("shop", "10.0.0.1", 80)

    async def answer(request: web.Request) -> web.Response:
        heard.add(request.headers.get("Authorization"))
        status, document = earlier.answer(request.method, request.path, {})
        return web.json_response(document, status=status)

    there = web.Application()
    there.router.add_route("*", "/{path:.*}", answer)
    async with TestServer(there) as source, running(gate=gate_of("ops")) as harness:
        url = str(source.make_url("")).rstrip("/")
        result = await asyncio.to_thread(
            run, harness.url, "import", url, "--health-endpoint", ""
        )

        assert harness.cases.machine.catalog.instances.count == 1
    assert result.exit_code == 0, result.output
    assert heard == {None}
