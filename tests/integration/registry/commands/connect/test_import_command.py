"""`registry import` against an earlier registry with canned answers."""

import asyncio
import json
import signal
import sys

import pytest

from tests.support.api.harness import running
from tests.support.command_line import run
from tests.support.fakes.canned_server import canned_server
from tests.support.processes.signals import heard
from tests.support.programs import line, program


@pytest.mark.parametrize(("registered", "code"), [(0, 0), (2, 1), (None, 0)])
def test_services_that_the_earlier_registry_hides_are_missed(
    registered: int | None, code: int
) -> None:
    """It lists healthy instances only. The others would be lost with the switch."""
    counts = {} if registered is None else {"registered_services": registered}
    answers = {
        "GET /services": (200, '{"services": []}'),
        "GET /health": (200, json.dumps(counts)),
    }
    with canned_server(answers) as earlier, canned_server({}) as here:
        result = run(here.url, "import", earlier.url)

    assert result.exit_code == code
    assert ("has 2 more, but does not list them" in result.stderr) == bool(code)


async def test_end_of_following_tells_what_was_not_copied() -> None:
    shop = {"service_id": "a", "host": "10.0.0.1", "port": 80, "status": "healthy"}
    instances = json.dumps({"service_name": "shop", "instances": [shop]})
    refusal = '{"code": "not_permitted", "detail": "no"}'
    answers = {
        "GET /services": (200, '{"services": ["shop"]}'),
        "GET /services/shop?status=all": (200, instances),
    }
    follow = (sys.executable, "-m", "registry", "import", "--follow")
    with (
        heard(),
        canned_server(answers) as earlier,
        canned_server({"GET /instances/a": (403, refusal)}) as here,
    ):
        async with program(*follow, earlier.url, "--url", here.url) as process:
            assert "NOT COPIED" in await line(process)
            process.send_signal(signal.SIGINT)
            assert await process.wait() == 1


async def test_a_probed_service_does_not_get_our_token(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN", "srt_secret")
    heads = []

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1") as service:
        port = service.sockets[0].getsockname()[1]
        shop = {
            "service_id": "a",
            "host": "127.0.0.1",
            "port": port,
            "status": "healthy",
        }
        instances = json.dumps({"service_name": "shop", "instances": [shop]})
        answers = {
            "GET /services": (200, '{"services": ["shop"]}'),
            "GET /services/shop?status=all": (200, instances),
        }
        with canned_server(answers) as earlier:
            async with running() as here:
                await asyncio.to_thread(run, here.url, "import", earlier.url)

    (head,) = heads
    assert b"srt_secret" not in head
