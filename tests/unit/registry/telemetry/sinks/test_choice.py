"""Which sink follows from the settings, and which settings are refused."""

import importlib

import pytest

from registry.config.hana import mistakes, transport_of
from registry.config.settings import HanaConfig
from registry.node.log_shipping import sink_of
from registry.telemetry.sinks import SINKS

CLOUD = "https://1a.hana.prod-eu10.hanacloud.ondemand.com"


@pytest.mark.parametrize(
    ("url", "transport", "chosen"),
    [
        ("", "auto", ""),
        ("https://h/odata/v4/logs/LogEvents", "auto", "odata"),
        ("https://h/odata/v4/logs/LogEvents", "off", ""),
        (CLOUD, "auto", "hdbcli"),
        (f"{CLOUD}/odata/v4/logs/LogEvents", "auto", "odata"),
        (CLOUD, "odata", "odata"),
        ("hdbsql://h:30015", "auto", "hdbcli"),
        ("hana://h/LOGS.T", "auto", "hdbcli"),
        ("file:///tmp/x.jsonl", "auto", "jsonl"),
    ],
)
def test_the_transport_follows_from_the_address(
    url: str, transport: str, chosen: str
) -> None:
    assert transport_of(HanaConfig(odata_url=url, transport=transport)) == chosen


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("http://h/odata/v4/logs/LogEvents", "HANA_ALLOW_PLAINTEXT"),
        ("https://h", "names no entity set"),
        ("hdbsql://h/a-b", "must name a table"),
    ],
)
def test_unsafe_and_incomplete_addresses_are_refused(url: str, reason: str) -> None:
    hana = HanaConfig(odata_url=url, username="u", password="p")

    (mistake,) = mistakes(hana)
    assert reason in mistake


def test_plain_http_is_allowed_on_loopback_or_by_a_setting() -> None:
    near = HanaConfig(odata_url="http://127.0.0.1/x/Y", username="u", password="p")
    far = HanaConfig("http://h/x/Y", "auto", "u", "p", allow_plaintext=True)

    assert mistakes(near) == mistakes(far) == []


def test_a_transport_must_fit_the_address() -> None:
    hana = HanaConfig("file:///tmp/x", "odata", "u", "p")

    assert "needs a HANA_ODATA_URL with http:// or https://" in mistakes(hana)[0]


@pytest.mark.parametrize("name", SINKS)
def test_every_sink_in_the_table_exists(name: str) -> None:
    module, _, attribute = SINKS[name].partition(":")

    assert hasattr(importlib.import_module(module), attribute)


def test_without_an_address_there_is_no_sink() -> None:
    assert sink_of(HanaConfig()) is None
