"""The address that a proxy names for its client."""

from registry.http.access.forwarded import named_address


def test_an_address_with_a_zone_is_skipped_because_a_zone_can_be_any_text():
    headers = {"X-Forwarded-For": "::1%any text", "X-Real-IP": "127.0.0.2"}

    assert named_address(headers) == "127.0.0.2"
