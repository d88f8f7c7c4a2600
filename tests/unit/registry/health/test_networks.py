"""Network rules apply to an address however it is written."""

import pytest

from registry.config.settings import DENIED_NETWORKS
from registry.health.networks import NetworkRules, parse_network

DEFAULT = NetworkRules(allow=(), deny=DENIED_NETWORKS)


@pytest.mark.parametrize(
    ("address", "rule"),
    [
        ("169.254.169.254", "169.254.0.0/16"),
        ("::ffff:169.254.169.254", "169.254.0.0/16"),
        ("::ffff:a9fe:a9fe", "169.254.0.0/16"),
        ("64:ff9b::a9fe:a9fe", "169.254.0.0/16"),
        ("2002:a9fe:a9fe::1", "169.254.0.0/16"),
        ("fe80::1", "fe80::/10"),
        ("fe80::1%eth0", "fe80::/10"),
        ("febf::1%2", "fe80::/10"),
        ("fd00:ec2::254", "fd00:ec2::254/128"),
        ("100.100.100.200", "100.100.100.200/32"),
    ],
)
def test_denied_address_is_refused_in_every_spelling(address: str, rule: str) -> None:
    assert DEFAULT.refusal(address) == rule
    assert DEFAULT.literal_refusal(address) == rule
    assert DEFAULT.literal_refusal(f"[{address}]") == rule


@pytest.mark.parametrize("address", ["10.0.0.1", "127.0.0.1", "::1", "fd00::1"])
def test_other_addresses_are_allowed_by_default(address: str) -> None:
    assert DEFAULT.refusal(address) == ""


def test_allow_list_excludes_the_rest_and_deny_wins() -> None:
    rules = NetworkRules(allow=("10.0.0.0/8", "fd00::/8"), deny=("10.9.0.0/16",))

    assert rules.refusal("10.1.2.3") == ""
    assert rules.refusal("::ffff:10.1.2.3") == ""
    assert rules.refusal("10.9.2.3") == "10.9.0.0/16"
    assert rules.refusal("192.168.0.1") == "192.168.0.1 is in no allowed network"
    assert rules.refusal("64:ff9b::a01:203") != ""


def test_unspecified_address_counts_as_loopback() -> None:
    rules = NetworkRules(allow=(), deny=("127.0.0.0/8", "::1"))

    assert rules.refusal("0.0.0.0") == "127.0.0.0/8"
    assert rules.refusal("::") == "::1/128"
    assert rules.refusal("::ffff:0.0.0.0") == "127.0.0.0/8"


@pytest.mark.parametrize("name", ["localhost", "web_1", "123456789012", "10.0.0.x"])
def test_names_are_not_refused_before_they_are_resolved(name: str) -> None:
    assert DEFAULT.literal_refusal(name) == ""
    assert "no address" in DEFAULT.refusal(name)


def test_networks_are_parsed_to_one_form() -> None:
    assert str(parse_network("::ffff:10.0.0.0/104")) == "10.0.0.0/8"
    assert str(parse_network("10.0.0.7")) == "10.0.0.7/32"
    for wrong in ("x", "", "10.0.0.1/8", "10.0.0.0/33", "fe80::%1/10", "10"):
        with pytest.raises(ValueError, match="is not a network"):
            parse_network(wrong)
