"""Large responses are compressed, once for all clients that accept gzip."""

import asyncio
import gzip

import pytest

from registry.http import compression
from tests.support.api.consul import running_consul

PATH = "/v1/health/service/web"


def _read(api, *headers, path=PATH, method="GET"):
    lines = (f"{method} {path} HTTP/1.1", "Host: a", *headers, "")
    return api.send("\r\n".join(lines).encode())


async def _grow(api, ports):
    await asyncio.gather(*[api.cases.register(name="web", port=p) for p in ports])


async def test_only_clients_that_accept_gzip_get_it():
    accepted = {
        (): False,
        ("",): False,
        ("gzip",): True,
        ("identity",): False,
        ("br, GZip ; Q=0.1",): True,
        ("x-gzip",): True,
        ("gzip;q=0",): False,
        ("gzip;q=0.000, *",): False,
        ("gzip;q=0.5, identity",): False,
        ("gzip;q=much",): False,
        ("notgzip",): False,
        ("*",): True,
        ("*", "gzip;q=0"): False,
        ("br", "gzip"): True,
        ("br",): False,
    }
    async with running_consul() as api:
        await _grow(api, range(1, 41))
        plain = (await _read(api)).body
        for lines, is_accepted in [*accepted.items()] * 2:  # Then from the cache.
            answer = await _read(api, *[f"Accept-Encoding: {one}" for one in lines])
            assert ("Content-Encoding" in answer.headers) is is_accepted, lines
            assert answer.headers["Vary"] == "Accept-Encoding"
            body = gzip.decompress(answer.body) if is_accepted else answer.body
            assert body == plain


async def test_cached_read_follows_a_service_that_grows():
    async with running_consul() as api:
        await _grow(api, [1])
        for _ in range(2):
            small = await _read(api, "Accept-Encoding: gzip")
            assert small.body.count(b'"Service":{') == 1
        for count in (100, 101):
            await _grow(api, range(2, count + 1))
            large = await _read(api, "Accept-Encoding: gzip")
            assert gzip.decompress(large.body).count(b'"Service":{') == count


@pytest.mark.slow
async def test_watchers_share_one_compression_which_may_fail(monkeypatch):
    calls, real = [], compression._gzip

    def counted(pieces):
        calls.append(pieces)
        if len(calls) == 1:
            raise RuntimeError("can't start new thread")
        return real(pieces)

    monkeypatch.setattr(compression, "_gzip", counted)
    async with running_consul() as api:
        await _grow(api, range(1, 501))
        assert (await _read(api, "Accept-Encoding: gzip")).status == 500
        first = await _read(api, "Accept-Encoding: gzip")
        path = f"{PATH}?index={first.headers['X-Consul-Index']}"
        watchers = [_read(api, "Accept-Encoding: gzip", path=path) for _ in range(20)]
        *answers, _ = await asyncio.gather(*watchers, _grow(api, [501]))

    (body,) = {answer.body for answer in answers}
    assert gzip.decompress(body).count(b'"Service":{') == 501
    assert len(calls) == 3
