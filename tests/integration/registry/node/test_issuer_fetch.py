"""Fetching keys over HTTPS, and which server gets which token."""

import asyncio
import json
import ssl
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import RawTestServer

from bench.launchers.certificates import Authority
from bench.launchers.issuer import CLUSTER, URL
from registry.http.access.accounts import Issuer
from registry.node import issuer_fetch
from registry.node.issuer_fetch import DISCOVERY_PATH, Published, fetch
from registry.support.kubernetes.pod import Pod

KEYS = {"keys": [CLUSTER.jwk]}


@pytest.fixture
def tls(tmp_path):
    made = Authority(tmp_path).issue("issuer", dns=("localhost",))
    (tmp_path / "ca.crt").symlink_to(made.ca_file)
    (tmp_path / "token").write_text("first\n")
    return made


@asynccontextmanager
async def serving(tls):
    async def handle(request):
        site.tokens.append(request.headers.get("Authorization"))
        if request.path == "/silent":
            await asyncio.Future()
        if request.path == "/moved":
            raise web.HTTPFound("/keys")
        others = {DISCOVERY_PATH: site.discovery, "/large": "x" * 2**20, "/odd": []}
        return web.json_response(others.get(request.path, KEYS))

    context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    context.load_cert_chain(tls.cert_file, tls.key_file)
    server = RawTestServer(handle)
    await server.start_server(ssl=context)
    url = f"https://localhost:{server.port}"
    site = SimpleNamespace(url=url, tokens=[], discovery={"issuer": url})
    try:
        yield site
    finally:
        await server.close()


async def test_pods_token_is_read_again_and_goes_only_to_the_api_server(tls, tmp_path):
    async with serving(tls) as api, serving(tls) as public:
        api.discovery = {"issuer": URL, "jwks_uri": public.url}
        pod, expected = Pod(api.url, tmp_path), Published(URL, [CLUSTER.jwk])
        assert await fetch(Issuer(), pod) == expected
        (tmp_path / "token").write_text("second")
        eks = Issuer(keys_url=public.url, ca_file=str(tls.ca_file))
        assert await fetch(eks, pod) == expected

    assert api.tokens == ["Bearer first", "Bearer first", "Bearer second"]
    assert public.tokens == [None]


async def test_discovery_leads_to_the_keys_but_takes_no_token_along(tls, tmp_path):
    async with serving(tls) as site, serving(tls) as other:
        files = {"ca_file": str(tls.ca_file), "token_file": str(tmp_path / "token")}
        issuer = Issuer(url=site.url, **files)
        site.discovery["jwks_uri"] = other.url
        assert (await fetch(issuer, None)).keys == [CLUSTER.jwk]
        assert (site.tokens, other.tokens) == (["Bearer first"], [None])

        for field in ("jwks_uri", "issuer"):
            site.discovery[field] = other.url.replace("https", "http")
            with pytest.raises(ValueError, match=field):
                await fetch(issuer, None)


async def test_keys_come_from_a_file(tmp_path):
    (tmp_path / "keys").write_text(json.dumps(KEYS))
    issuer = Issuer(url=URL, keys_file=str(tmp_path / "keys"))
    assert await fetch(issuer, None) == Published(URL, [CLUSTER.jwk])


async def test_failure_says_why(tls, tmp_path, monkeypatch):
    async with serving(tls) as site:

        def at(path, ca_file=tls.ca_file):
            return Issuer(url=URL, keys_url=site.url + path, ca_file=str(ca_file))

        for issuer, pod, said in (
            (at("/moved"), None, "answered 302"),
            (at("/large"), None, "is larger"),
            (at("/odd"), None, "expected JSON"),
            (at("/", Authority(tmp_path, "other").ca_file), None, "certificate"),
            (Issuer(), None, "in no pod"),
            (Issuer(), Pod(site.url, tmp_path / "none"), "automount"),
        ):
            with pytest.raises(ValueError, match=said):
                await fetch(issuer, pod)
        monkeypatch.setattr(issuer_fetch, "FETCH_WITHIN_S", 0.1)
        with pytest.raises(ValueError, match="no answer within"):
            await fetch(at("/silent"), None)
