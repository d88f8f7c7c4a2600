"""No reader gets the secrets in the URLs of an instance, but its probe does."""

from base64 import b64encode

import pytest

from registry.support.wording.redaction import redact_url
from tests.integration.registry.protocols.eureka.reading.asking import read
from tests.integration.registry.protocols.eureka.writing.client import (
    OUR_ID,
    Eureka,
    eureka_api,
)

SECRET = "hunter2"
URL = f"http://me:{SECRET}@10.0.0.1:8080/health?full=1&key={SECRET}"
SHOWN = "http://(hidden)@10.0.0.1:8080/health?full=1&key=(hidden)"
FIELDS = ("homePageUrl", "statusPageUrl", "healthCheckUrl", "secureHealthCheckUrl")
PROBED = {"metadata": {"registry.check": "true"}}
PATHS = (
    *("/eureka/apps", "/eureka/apps/delta", "/eureka/apps/SHOP", "/eureka/vips/shop"),
    *("/services/shop?status=all", "/services/shop/registrations", "/why?q=shop"),
    *("/services/shop/history", "/refusals", f"/instances/{OUR_ID}"),
)


async def assert_no_secret(eureka: Eureka) -> None:
    for path in PATHS:
        for form in ("application/json", "application/xml"):
            answer = await eureka.api.request("GET", path, headers={"Accept": form})
            assert (path, answer.status) == (path, 200)
            assert SECRET not in answer.body.decode(), path


async def test_only_the_probe_gets_the_secrets_of_a_eureka_instance() -> None:
    async with eureka_api() as eureka:
        answer = await eureka.post(**PROBED, **dict.fromkeys(FIELDS, URL))
        assert await eureka.put("/metadata?a=b") == 200

        assert "callers do not get" in answer.headers["X-Registry-Warning"]
        await assert_no_secret(eureka)
        shown = await read(eureka.api, "instances/shop-1")
        assert {shown[field] for field in FIELDS} == {SHOWN}
        (check,) = eureka.instance.registration.checks
        login = b64encode(f"me:{SECRET}".encode()).decode()
        assert ("Authorization", f"Basic {login}") in check.headers
        assert check.path.endswith(f"key={SECRET}")


@pytest.mark.parametrize("host", ["10.0.0.1", "10.0.0.2"])
async def test_writing_back_keeps_the_urls_only_at_the_same_host(host: str) -> None:
    url = URL.replace("10.0.0.1", "localhost")
    async with eureka_api() as eureka:
        await eureka.register(**PROBED, **dict.fromkeys(FIELDS, url))
        before = eureka.instance.registration.checks, eureka.original.urls

        shown = await read(eureka.api, "instances/shop-1")
        await eureka.register(**shown | {"hostName": host, "status": "UP"})

        after = eureka.instance.registration.checks, eureka.original.urls
        if host == "10.0.0.1":
            assert after == before
        else:
            assert SECRET not in str(after)


async def test_a_copy_from_a_list_gets_no_probe_that_must_fail() -> None:
    async with eureka_api() as eureka:
        answer = await eureka.post(**PROBED, healthCheckUrl=SHOWN)

        assert "is not probed" in answer.headers["X-Registry-Warning"]
        assert not eureka.instance.registration.checks


async def test_the_doctor_learns_that_snapshots_show_such_a_url() -> None:
    async with eureka_api() as eureka:
        await eureka.register(statusPageUrl=URL)

        answer = await eureka.api.request("GET", "/access/snapshot")
        assert answer.json["exposed"] == ["shop"]


@pytest.mark.parametrize(
    "sent",
    [
        {"health_endpoint": f"/health?key={SECRET}"},
        {"check": {"path": f"/health?token={SECRET}"}},
        {"check": {"http": f"http://10.0.0.1:8080/health?key={SECRET}"}},
        {"check": {"http": f"http://10.0.0.1:9090/health?key={SECRET}"}},
        {"check": {"http": URL}},
        {"checks": [{"id": "a", "url": URL, "headers": {"X-Key": SECRET}}]},
    ],
)
async def test_our_own_checks_show_no_secret(sent: dict[str, object]) -> None:
    async with eureka_api() as eureka:
        body = {"name": "shop", "host": "10.0.0.1", "port": 8080, "service_id": OUR_ID}
        answer = await eureka.api.request("POST", "/register", body=body | sent)

        assert answer.status == 200, answer.body
        await assert_no_secret(eureka)


@pytest.mark.parametrize(
    ("url", "shown"),
    [
        ("https://me:a@b@shop/", "https://(hidden)@shop/"),
        ("https://me:a/b?c#d e@shop:1/", "https://(hidden)@shop:1/"),
        ("https://TOKEN@[::1]/", "https://(hidden)@[::1]/"),
        ("me:a@shop/health", "(hidden)@shop/health"),
        ("/?apiKey=a&access_token=b#c", "/?apiKey=(hidden)&access_token=(hidden)#c"),
        ("http://shop:80/@me?monkey=a@b", None),
        ("http://[::1]:80/@me", None),
        ("/a:b@c", None),
        ("/?projectKey=SHOP&sort_key=a&sonar.projectKey=b&PartitionKey=c", None),
        ("/?masterKey=a&oddKey=b", "/?masterKey=(hidden)&oddKey=(hidden)"),
        ("/?secretProjectKey=a", "/?secretProjectKey=(hidden)"),
        ("/?projectKey=A;key=b", "/?projectKey=A;key=(hidden)"),
        ("/?next=/a?sig=b&key=", "/?next=/a?sig=(hidden)&key="),
    ],
)
def test_only_the_secrets_of_a_url_are_hidden(url: str, shown: str | None) -> None:
    assert redact_url(url) == (shown or url)
