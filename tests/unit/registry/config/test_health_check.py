"""The settings of health checks: networks, and warnings."""

from pathlib import Path

import pytest

from registry.config.parsers import networks
from registry.config.settings import DENIED_NETWORKS
from tests.unit.registry.config.loading import load_in, mistakes_in, write_file


def test_networks_are_a_list_in_the_file_and_text_in_the_environment(
    tmp_path: Path,
) -> None:
    write_file(tmp_path, {"health_check": {"allow": ["10.0.0.0/8", "fd00::/8"]}})
    by_file = load_in(tmp_path).config.health_check
    by_env = load_in(tmp_path, {"HEALTH_CHECK_ALLOW": "10.0.0.0/8, fd00::/8"})

    assert by_file.allow == ("10.0.0.0/8", "fd00::/8")
    assert by_env.config.health_check.allow == by_file.allow
    assert by_file.deny == DENIED_NETWORKS


@pytest.mark.parametrize("given", [[], "none", " None "])
def test_denied_networks_can_be_switched_off(tmp_path: Path, given: object) -> None:
    write_file(tmp_path, {"health_check": {"deny": given}})
    assert load_in(tmp_path).config.health_check.deny == ()

    write_file(tmp_path, {"health_check": {"deny": ""}})
    assert load_in(tmp_path).config.health_check.deny == DENIED_NETWORKS


def test_each_wrong_network_is_reported(tmp_path: Path) -> None:
    env = {"HEALTH_CHECK_DENY": "10.0.0.1/8,nonsense", "HEALTH_CHECK_ALLOW": "none"}

    mistakes = mistakes_in(tmp_path, env)

    assert len(mistakes) == 3
    assert (
        sum(
            "'10.0.0.1/8' is not a network: did you mean 10.0.0.0/8?" in m
            for m in mistakes
        )
        == 1
    )
    assert sum("'nonsense' is not a network" in m for m in mistakes) == 1
    assert sum("'none' is not a network" in m for m in mistakes) == 1


@pytest.mark.parametrize("wrong", [5, None, {}, [5], ",", ["10.0.0.0/8"] * 257])
def test_value_that_is_not_a_list_of_networks_is_refused(wrong: object) -> None:
    with pytest.raises(ValueError, match=r"network|text"):
        networks()(wrong)


def test_setting_without_effect_is_a_warning(tmp_path: Path) -> None:
    longer = {"HEALTH_CHECK_INTERVAL": "2", "HEALTH_CHECK_TIMEOUT": "5"}
    write_file(tmp_path, {"health_check": {"tls_verify": False, "tls_ca_file": "x"}})

    warnings = load_in(tmp_path, longer).warnings

    assert len(warnings) == 2
    assert "health_check.timeout_seconds (env HEALTH_CHECK_TIMEOUT) = 5" in warnings[0]
    assert "health_check.tls_ca_file" in warnings[1]


def test_short_interval_with_the_default_timeout_gives_no_warning(
    tmp_path: Path,
) -> None:
    assert load_in(tmp_path, {"HEALTH_CHECK_INTERVAL": "1"}).warnings == ()


def test_address_rule_is_warn_or_replace(tmp_path: Path) -> None:
    name = "SERVICE_REGISTRY_EXCLUSIVE_ADDRESS"

    assert load_in(tmp_path).config.registration.exclusive_address == "warn"
    told = load_in(tmp_path, {name: "Replace"}).config
    assert told.registration.exclusive_address == "replace"
    assert "warn, replace" in mistakes_in(tmp_path, {name: "x"})[0]


def test_workers_are_automatic_or_a_number(tmp_path: Path) -> None:
    def workers(**env: str) -> object:
        return load_in(tmp_path, env).config.health_check.workers

    assert (workers(), workers(HEALTH_CHECK_WORKERS="3")) == ("auto", 3)
    write_file(tmp_path, {"health_check": {"workers": 0}})
    assert (workers(), workers(HEALTH_CHECK_WORKERS="Auto")) == (0, "auto")
    for wrong in ("-1", "17", "1.5", "many"):
        (mistake,) = mistakes_in(tmp_path, {"HEALTH_CHECK_WORKERS": wrong})
        assert "must be auto, or a whole number from 0 to 16" in mistake
