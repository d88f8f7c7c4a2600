"""Which web pages are the registry's own, by what browsers say of them."""

import ssl
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import make_mocked_request
from multidict import CIMultiDict

from registry.http.access import pages

SAME = ("Sec-Fetch-Site", "same-origin")


def write(host: str, *headers: tuple[str, str], https: bool = False) -> web.Request:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER) if https else None
    return make_mocked_request(
        "POST", "/", headers=CIMultiDict([("Host", host), *headers]), sslcontext=context
    )


@pytest.mark.parametrize(
    ("host", "origin"),
    [
        ("localhost:8100", "http://localhost:8100"),
        ("LOCALHOST:8100", "http://localhost:8100"),
        ("registry.example", "http://registry.example"),
        ("registry.example:80", "http://registry.example"),
        ("[::1]:8100", "http://[::1]:8100"),
        ("[0:0::1]:8100", "http://[::1]:8100"),
        # A proxy speaks https for the replica.
        ("registry.example", "https://registry.example"),
        ("registry.example:443", "https://registry.example"),
        ("registry.example:8443", "https://registry.example:8443"),
    ],
)
def test_own_page_is_recognized(host: str, origin: str) -> None:
    request = write(host, ("Origin", origin))

    assert pages.is_by_page(request)
    assert pages.foreign(request) == ""
    assert pages.foreign(write(host, ("Origin", origin), SAME)) == ""


@pytest.mark.parametrize(
    ("host", "origin"),
    [
        ("localhost:8100", "http://localhost:3000"),
        ("localhost:8100", "http://localhost"),
        ("localhost:8100", "http://127.0.0.1:8100"),
        ("registry.example:8100", "http://evil.example:8100"),
        ("registry.example:80", "https://registry.example"),
        ("localhost", "capacitor://localhost"),  # The web view of an app.
        ("localhost:8100", "null"),
        ("localhost:8100", ""),
        ("localhost:8100", "http://localhost:8100, http://evil.example"),
        ("localhost:8100", "http://]"),
        ("", "http://"),
    ],
)
def test_other_pages_are_foreign(host: str, origin: str) -> None:
    assert pages.foreign(write(host, ("Origin", origin)))
    assert pages.foreign(write(host, ("Origin", origin), SAME))


@pytest.mark.parametrize("site", ["cross-site", "same-site", "none", "new-value"])
def test_the_browsers_own_judgement_counts_too(site: str) -> None:
    """After a redirect only this header tells that another site was involved."""
    own, judged = ("Origin", "http://localhost:8100"), ("Sec-Fetch-Site", site)

    assert pages.foreign(write("localhost:8100", own, judged))
    assert pages.foreign(write("localhost:8100", own, SAME, judged))


def test_two_origins_are_foreign() -> None:
    own = ("Origin", "http://localhost:8100")

    assert pages.foreign(write("localhost:8100", own, own))


def test_a_page_without_https_cannot_write_to_the_same_host_by_https() -> None:
    """Whoever can change the traffic could have put anything into it."""
    for scheme, is_foreign in (("http", True), ("https", False)):
        origin = ("Origin", f"{scheme}://registry.example")
        request = write("registry.example", origin, https=True)
        assert bool(pages.foreign(request)) == is_foreign


def test_a_browser_that_withholds_the_origin_is_still_recognized() -> None:
    other = write("localhost:8100", ("Sec-Fetch-Site", "cross-site"))

    assert pages.is_by_page(other)
    assert pages.foreign(other)
    assert pages.foreign(write("localhost:8100", SAME)) == ""
    # What the user does without a page, and what programs copy from it.
    assert not pages.is_by_page(write("localhost:8100", ("Sec-Fetch-Site", "none")))


@pytest.mark.parametrize(
    ("host", "is_safe"),
    [
        ("localhost", True),
        ("LocalHost:8100", True),
        ("localhost.:8100", True),
        ("a.registry.localhost:8100", True),
        ("127.0.0.1:8100", True),
        ("127.9.9.9", True),
        ("[::1]:8100", True),
        ("127.evil.example:8100", False),
        ("localhost.evil.example:8100", False),
        ("notlocalhost:8100", False),
        ("registry:8100", False),
        ("0.0.0.0:8100", False),
        ("[fd00::1]:8100", False),
        ("[::1", False),
        ("", False),
    ],
)
def test_only_names_of_this_machine_are_safe_without_tokens(
    host: str, is_safe: bool
) -> None:
    assert (pages.unsafe_address(write(host)) == "") == is_safe


def test_a_refusal_names_an_address_that_works() -> None:
    """The port that the user knows, else the replica's own."""
    transport = SimpleNamespace(
        get_extra_info=lambda name, default=None: (
            ("10.0.0.1", 8110) if name == "sockname" else default
        )
    )
    for host, port in (("registry.example:8101", 8101), ("registry.example", 8110)):
        request: web.Request = make_mocked_request(
            "GET", "/", headers={"Host": host}, transport=transport
        )
        why = pages.unsafe_address(request)
        assert f"http://localhost:{port} " in why
        assert f"ssh -L {port}:localhost:{port} " in why
