"""`registry envoy-config` without a replica. tests/clients/ has the real Envoy."""

import json
from contextlib import redirect_stdout
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from bench.launchers.certificates import Authority
from registry.commands.connect.envoy.command import envoy_config
from tests.clients.xds_callers import ENVOY_PAGE, RELEASED_BLOCKS
from tests.support.pages import blocks, example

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
        "--route a=shop;key=header",
        "--route a=shop;key=cookie:",
        "--route a/b=shop --route A/b/=web",
        "--listen 0",
        "--listen localhost:8080",
        "--xds host",
        "--remove-header x-canary",
        "--remove-header a,b --route /=shop",
        "--remove-header Host --route /=shop",
        "--sds-file sds.json",
    ],
)
def test_wrong_option_is_named(options: str) -> None:
    result = run(options)

    assert (result.exit_code, result.stdout) == (2, "")
    assert options.split(maxsplit=1)[0] in result.stderr


def test_port_alone_is_on_loopback() -> None:
    assert run("--listen 81").stdout == run("--listen 127.0.0.1:81").stdout
    assert run("--listen :81").stdout == run("--listen 0.0.0.0:81").stdout


def test_wrong_certificate_causes_only_a_warning(tmp_path: Path) -> None:
    tls = Authority(tmp_path).issue("gateway")
    assert not run(f"--certificate {tls.cert_file} {tls.key_file}").stderr

    result = run(f"--certificate {tls.key_file} missing.pem")
    assert result.exit_code == 0
    assert "has no certificate" in result.stderr
    assert "missing.pem: No such file" in result.stderr


def test_token_in_a_public_file_causes_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN", "secret")
    file = tmp_path / "envoy.json"
    for mode in (0o600, 0o644):
        with file.open("w") as output, redirect_stdout(output):
            file.chmod(mode)
            envoy_config(["--xds", "replicas.invalid:1"], standalone_mode=False)
        assert ("chmod 600" in capsys.readouterr().err) == (mode == 0o644)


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
    shown = {*blocks("yaml", ENVOY_PAGE), example("envoy_rest.yaml")}

    assert shown <= set(RELEASED_BLOCKS)
