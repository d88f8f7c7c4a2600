"""Cookies of services in the jar of httpx or requests."""

from registry.client.integrations.cookies import MAX_COOKIES, ServiceCookies


def answered(cookies: ServiceCookies, service: str, *set_cookies: str) -> list[str]:
    """Return the Set-Cookie headers that the jar sees."""
    return [cookies.received(service, one) for one in set_cookies]


def test_httpx_can_keep_every_cookie_of_a_service() -> None:
    given = "a=1; Domain=x.example; Path=/; Secure", "b=2;secure;HttpOnly"

    assert answered(ServiceCookies(), "shop", *given) == ["a=1; Path=/", "b=2;HttpOnly"]


def test_secure_cookies_are_only_sent_by_https() -> None:
    cookies = ServiceCookies()
    answered(cookies, "shop", "a=1; Secure", "b=2")

    assert cookies.sent("shop", "a=1; b=2; own=3", is_https=True) == "a=1; b=2; own=3"
    assert cookies.sent("shop", "a=1; b=2; own=3", is_https=False) == "b=2; own=3"


def test_a_cookie_may_belong_to_several_services() -> None:
    cookies = ServiceCookies()
    for service in ("shop", "eu.shop"):
        answered(cookies, service, "language=en")

    assert cookies.sent("eu.shop", "language=en", is_https=False) == "language=en"
    assert not cookies.sent("us.shop", "language=en", is_https=False)


def test_memory_is_bounded() -> None:
    cookies = ServiceCookies()
    for number in range(2 * MAX_COOKIES):
        answered(cookies, "shop", f"sid={number}")

    assert len(cookies._owners) == MAX_COOKIES
