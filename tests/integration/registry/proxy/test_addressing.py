"""Which service a request names, and which requests come from foreign pages."""

from unittest.mock import Mock

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request

from bench.launchers.browser import browsing
from registry.proxy.addressing import target_of
from registry.proxy.errors import ProxyError
from tests.integration.registry.proxy.bed import proxying
from tests.support.services.calling import service

BROWSER = {"User-Agent": "Mozilla/5.0", "Accept-Language": "en"}
HEADLESS = {"User-Agent": "Mozilla/5.0 HeadlessChrome/140", "Accept-Encoding": "gzip"}
NODE = {"User-Agent": "node", "Accept-Language": "*", "Sec-Fetch-Mode": "cors"}
PASSED_ON = {"Origin": "https://example.com", "X-Forwarded-For": "10.0.0.9"}
EACH_KIND_OF_REQUEST = """async at => {
  const ended = (one) => new Promise((done) => { one.onload = one.onerror = done; });
  const url = `http://${at}/cart`;
  await Promise.allSettled([
    fetch(url, { mode: "no-cors", referrerPolicy: "no-referrer" }),
    fetch(url, { mode: "no-cors", method: "POST", body: "x" }),
    fetch(url, { headers: { "X-Forwarded-For": "10.0.0.9" } }),
    ended(Object.assign(new Image(), { src: url })),
    ended(new WebSocket(`ws://${at}/cart`)),
  ]);
}"""


def called(host, path, headers=None, *, is_local=False, by_host=False, port=8180):
    transport = Mock(get_extra_info={"sockname": ("10.0.0.1", port)}.get)
    headers = {"Host": host, **(headers or {})}
    request = make_mocked_request("GET", path, headers, transport=transport)
    try:
        target = target_of(request, is_local=is_local, by_host=by_host)
    except ProxyError as error:
        return error.code
    return " ".join([target.name.name, *target.name.tags, target.path])


def test_host_header_names_the_service_only_on_request():
    for host, path, by_host, by_default in [
        ("localhost:8180", "/Pay@west?a=/", "Pay@west /?a=/", "Pay@west /?a=/"),
        ("[::1]:9999", "//db;tag=leader//x", "db leader //x", "db leader //x"),
        ("shop", "/pay/x", "shop /pay/x", "pay /x"),
        ("shop.localhost:8180", "/x", "shop /x", "x /"),
        ("sidecar:8180", "/pay/x", "sidecar /pay/x", "pay /x"),
        ("shop:8180", "/pay/x", "shop /pay/x", "pay /x"),
        ("any", "http://localhost:8180/pay/x", "pay /x", "pay /x"),
        ("any", "http://localhost:22/pay", "localhost /pay", "localhost /pay"),
    ]:
        for is_local in (True, False):
            assert called(host, path, is_local=is_local, by_host=True) == by_host
            assert called(host, path, is_local=is_local) == by_default


def test_forwarded_request_of_a_browser_is_told_from_dns_rebinding():
    forwarded = BROWSER | PASSED_ON
    assert called("example.com", "/shop/", forwarded, is_local=True) == "shop /"
    for host, headers, is_local, port in [
        ("example.com:8180", forwarded, True, 8180),
        ("example.com:9999", forwarded, True, 8180),
        ("neighbour.local:8180", forwarded, True, 8180),
        ("example.com", forwarded, True, 80),
        ("example.com", forwarded, False, 8180),
        ("example.com", {"Origin": "http://example.com"}, True, 8180),
    ]:
        code = called(host, "/shop/", headers, is_local=is_local, port=port)
        assert code == "sent_by_page", host


def test_programs_are_told_from_foreign_pages():
    for host, headers, is_refused in [
        ("proxy.example.com", NODE, False),
        ("proxy.team.svc", {"Accept-Language": "de"}, False),
        ("localhost", BROWSER | {"Sec-Fetch-Site": "none"}, False),
        ("shop", BROWSER | PASSED_ON, False),
        ("localhost", {"Origin": "http://localhost:3000"}, True),
        ("10.0.0.1:8180", BROWSER, True),
        ("rebound.example.com:8180", BROWSER | PASSED_ON, True),
        ("rebound.example.com:8180", HEADLESS, True),
        # A program may pass on its user's User-Agent.
        ("proxy.example.com", HEADLESS | {"User-Agent": "Mozilla/5.0 Gecko"}, False),
        ("proxy.team.svc", HEADLESS, False),
        ("10.0.0.1:8180", HEADLESS, False),
    ]:
        assert (called(host, "/shop/", headers) == "sent_by_page") == is_refused, host


@pytest.mark.browser
@pytest.mark.before_release
async def test_real_page_cannot_call_but_its_user_can():
    def html(_):
        return web.Response(text="<p>", content_type="text/html")

    async with (
        service(html) as site,
        service(html) as shop,
        proxying(shop, by_host=True) as proxy,
        browsing() as page,
    ):
        await page.do(page.tab.goto(f"http://{site.address}/"))
        for at in (f"{proxy.host}/shop", f"shop.localhost:{proxy.port}"):
            await page.do(page.tab.evaluate(EACH_KIND_OF_REQUEST, at))
        await page.do(page.tab.goto(f"http://{proxy.host}/shop/typed"))

    assert shop.lines == ["GET /typed"]
