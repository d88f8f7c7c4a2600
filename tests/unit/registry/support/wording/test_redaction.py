"""Secrets in texts are hidden; texts without any stay as they are."""

import pytest

from registry.support.wording.redaction import redact, redact_address, redact_all


@pytest.mark.parametrize(
    ("text", "shown"),
    [
        ("http://me:pa55@h:81: down", "http://(hidden)@h:81: down"),
        ("http://me:p/a@5@h, https://t0ken@i", "http://(hidden)@h, https://(hidden)@i"),
        ("'me:pa55@h:8100'", "'(hidden)@h:8100'"),
        ("hdbsql://U:p@h/T", "hdbsql://(hidden)@h/T"),
        ("srt_0123456789 srk1:0123456789", "srt_(hidden) srk1:(hidden)"),
        ("Authorization: Bearer 0123456789abcdef", "Authorization: Bearer (hidden)"),
        ("HANA_PASSWORD=pa55 x", "HANA_PASSWORD=(hidden) x"),
        ("https://h/logs?api_key=pa55&n=1", "https://h/logs?api_key=(hidden)&n=1"),
    ],
)
def test_secrets_are_hidden(text: str, shown: str) -> None:
    assert redact(text) == shown


@pytest.mark.parametrize(
    "text",
    [
        "http://h:8100/team@b is unknown",
        "write to me@example.com at 12:30",
        "a=h1:8101,b=[::1]:8102",
        "sha256:" + "0" * 64,
        "Basic authentication needs no bearer token",
        "http://h:8100/x?user=me&size=5",
    ],
)
def test_other_texts_stay_as_they_are(text: str) -> None:
    assert redact(text) == text


def test_all_texts_of_a_document_are_searched() -> None:
    document = {"tried": [{"url": "http://u:pa55@h"}, 5, None]}

    assert redact_all(document) == {"tried": [{"url": "http://(hidden)@h"}, 5, None]}


@pytest.mark.parametrize(
    ("address", "shown"),
    [
        ("https://me:pa 55@h:443/logs", "https://(hidden)@h:443/logs"),
        ("https://me:pa'55@h/logs", "https://(hidden)@h/logs"),
        ("https://me:12/pa55@h/logs", "https://(hidden)@h/logs"),
        ("https:/me:pa55@h/logs", "https:/(hidden)@h/logs"),
        ("pa55@h/logs", "(hidden)@h/logs"),
        # A shell or a comment has cut it off.
        ("https://me:pa55", "https://me:(hidden)"),
        ("http://a:8100,http://me:pa55@b:8100", "http://a:8100,http://(hidden)@b:8100"),
    ],
)
def test_a_malformed_address_shows_no_part_of_its_password(
    address: str, shown: str
) -> None:
    assert redact_address(address) == shown


@pytest.mark.parametrize(
    "address",
    [
        "https://h/team@b",
        "http://[::1]:8100,http://b:8100",
        "http:/h:81",
        "a=h1:8101,b=h2:81O2",
        "/data/a@b",
    ],
)
def test_other_addresses_stay_readable(address: str) -> None:
    assert redact_address(address) == address
