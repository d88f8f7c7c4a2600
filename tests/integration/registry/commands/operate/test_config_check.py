"""`registry config check` looks at the files and folders that settings point to."""

from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.certificates import DAY, Authority
from registry.commands.operate.configuration import NOT_CHECKED
from registry.commands.root import root

GOOD = f"the configuration is good\n{NOT_CHECKED}\n"


@pytest.fixture
def environ(tmp_path: Path) -> dict[str, str]:
    """Return a good configuration of one replica of three, on loopback."""
    peers = ",".join(f"{name}=127.0.0.1:{9101 + n}" for n, name in enumerate("abc"))
    return {
        "SERVICE_REGISTRY_NODE_ID": "a",
        "SERVICE_REGISTRY_PEERS": peers,
        "SERVICE_REGISTRY_DATA_DIR": str(tmp_path / "data"),
    }


def check(environ: dict[str, str]) -> tuple[int, str]:
    """Return exit code and output."""
    done = CliRunner().invoke(root, ["config", "check"], env=environ)
    return done.exit_code, done.output


def check_file(environ: dict[str, str], file: Path) -> tuple[int, str]:
    """Return exit code and output for a configuration file."""
    arguments = ["config", "check", "--config", str(file)]
    done = CliRunner().invoke(root, arguments, env=environ)
    return done.exit_code, done.output


def test_unreadable_authorities_are_named(
    environ: dict[str, str], tmp_path: Path
) -> None:
    file = tmp_path / "settings.json"
    file.write_text('{"health_check": {"tls_ca_file": "/no/such.pem"}}')
    code, output = check_file(environ, file)

    assert code == 2
    assert "health_check.tls_ca_file: /no/such.pem" in output


def test_valid_configuration_passes(environ: dict[str, str]) -> None:
    assert check(environ) == (0, GOOD)
    assert not Path(environ["SERVICE_REGISTRY_DATA_DIR"]).exists()


def test_folder_of_a_volume_that_is_not_mounted_is_named(
    environ: dict[str, str], tmp_path: Path
) -> None:
    """The replica would not start there, either."""
    environ["SERVICE_REGISTRY_DATA_DIR"] = str(tmp_path / "volume" / "data")
    code, output = check(environ)

    assert code == 2
    assert "volume/data: its parent does not exist" in output


def test_setting_under_another_name_is_not_good(environ: dict[str, str]) -> None:
    environ["SERVICE_REGISTRY_PORT"] = "tcp://10.96.0.7:8100"  # As Kubernetes sets it.
    assert check(environ) == (0, GOOD)

    environ["SERVICE_REGISTRY_PORT"] = "9000"
    environ["HEALTH_CHECK_FAILURE_THRESHOLD"] = "5"
    _, output = check(environ)

    assert "did you mean SERVICE_REGISTRY_BIND?" in output
    assert "did you mean HEALTH_CHECK_FAILURES?" in output
    assert "the configuration is good" not in output


def test_all_unusable_files_are_named_at_once(
    environ: dict[str, str], tmp_path: Path
) -> None:
    in_the_way = tmp_path / "data"
    in_the_way.write_text("")
    environ["SERVICE_REGISTRY_RAFT_KEY_FILE"] = str(tmp_path / "nokey")
    code, output = check(environ)

    assert code == 2
    assert "nokey" in output
    assert f"{in_the_way} is not a directory" in output


def test_certificates_that_others_refuse_are_not_good(
    environ: dict[str, str], tmp_path: Path
) -> None:
    tls = Authority(tmp_path).issue("a", dns=("a",), left=-DAY / 2)
    for prefix in ("SERVICE_REGISTRY_TLS", "SERVICE_REGISTRY_RAFT_TLS"):
        environ[f"{prefix}_CERT_FILE"] = str(tls.cert_file)
        environ[f"{prefix}_KEY_FILE"] = str(tls.key_file)
    environ["SERVICE_REGISTRY_RAFT_TLS_CA_FILE"] = str(tls.ca_file)
    code, output = check(environ)

    assert code == 2
    assert f"clients refuse the certificate {tls.cert_file}: certificate has" in output
    assert f"replicas refuse the certificate {tls.cert_file}: it has expired" in output


def test_tokens_and_certificates_are_checked_as_well(
    environ: dict[str, str], tmp_path: Path
) -> None:
    tokens = tmp_path / "tokens.toml"
    tokens.write_text("[[token]]")
    environ["SERVICE_REGISTRY_TOKENS_FILE"] = str(tokens)
    environ["SERVICE_REGISTRY_TLS_CERT_FILE"] = str(tmp_path / "no.pem")
    environ["SERVICE_REGISTRY_TLS_KEY_FILE"] = str(tmp_path / "no.key")
    code, output = check(environ)

    assert code == 2
    assert str(tokens) in output
    assert "no.pem" in output
