"""`registry envoy-config` without a replica. tests/clients/ has the real Envoy."""

import json
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.launchers.certificates import Authority
from registry.commands.connect.envoy.command import envoy_config
from tests.clients.xds_callers import ENVOY_PAGE, RELEASED_BLOCKS
from tests.support.pages import blocks

pytestmark = pytest.mark.slow


def run(options: str, token: str = "") -> Result:
    words = ["--xds", "replicas.invalid:18000", *options.split()]
    return CliRunner(env={"SERVICE_REGISTRY_TOKEN": token}).invoke(envoy_config, words)


@pytest.mark.parametrize(
    ("options", "host"), [("", "127.0.0.1"), ("--route /=shop", "0.0.0.0")]
)
def test_only_a_gateway_listens_beyond_loopback(options: str, host: str) -> None:
    config = json.loads(run(options).stdout)

    listener = config["static_resources"]["listeners"][0]
    assert listener["address"]["socket_address"]["address"] == host
    assert "admin" not in config


@pytest.mark.parametrize(
    "options",
    [
        "--route shop",
        "--route =shop",
        "--route https://a/b=shop",
        "--route a:80=shop",
        "--route a/b/*=shop",
        "--route a/..=shop",
        "--route a=shop;tag=leader",
        "--route a/b=shop --route A/b/=web",
        "--listen 8080",
        "--listen localhost:8080",
        "--xds host",
        "--sds-file sds.json",
    ],
)
def test_wrong_option_is_named(options: str) -> None:
    result = run(options)

    assert (result.exit_code, result.stdout) == (2, "")
    assert options.split(maxsplit=1)[0] in result.stderr


def test_ipv6_wildcard_takes_ipv4_too() -> None:
    assert '"ipv4_compat": true' in run("--listen [::]:8080").stdout


def test_token_of_a_service_account_is_refused() -> None:
    assert "cannot renew" in run("", token="eyJh.eyJz.c2ln").stderr


def test_key_in_the_file_of_authorities_is_not_printed(tmp_path: Path) -> None:
    tls, both = Authority(tmp_path).issue("replica"), tmp_path / "both.pem"
    both.write_text(tls.ca_file.read_text() + tls.key_file.read_text())
    printed = run(f"--ca-file {both}").stdout

    assert "BEGIN CERTIFICATE" in printed
    assert "PRIVATE KEY" not in printed


def test_guide_shows_only_blocks_that_the_real_envoy_runs() -> None:
    assert set(blocks("yaml", ENVOY_PAGE)) <= set(RELEASED_BLOCKS)
