"""The settings of DNS, and what it costs where it is off."""

import subprocess
import sys
from pathlib import Path

import pytest

from registry.config.load import load
from registry.config.settings import Address, ConfigMistakes, DnsConfig, Loaded
from tests.support.pages import TOP


def loaded(folder: Path, **settings: str) -> Loaded:
    environ = {f"SERVICE_REGISTRY_DNS_{name}": text for name, text in settings.items()}
    return load(environ | {"HOME": str(folder)}, config_file=None, directory=folder)


def test_settings_are_read_as_people_write_them(tmp_path: Path) -> None:
    found = loaded(tmp_path, BIND="[::]:8600", ZONE="SD.Example.com.", TTL="1m")

    assert found.config.dns == DnsConfig(Address("::", 8600), "sd.example.com", 60)
    assert not found.warnings


@pytest.mark.parametrize(
    ("name", "text", "said"),
    [
        ("BIND", "127.0.0.1", "port is missing"),
        ("BIND", "127.0.0.1:8100", "cannot share port 8100"),
        ("ZONE", ".", "must be a domain"),
        ("ZONE", "a..b", "must be a domain"),
        ("ZONE", "a" * 64, "must be a domain"),
        ("TTL", "500ms", "whole seconds"),
        ("TTL", "-1", "whole seconds"),
    ],
)
def test_a_mistake_names_its_setting(
    tmp_path: Path, name: str, text: str, said: str
) -> None:
    with pytest.raises(ConfigMistakes, match=f"SERVICE_REGISTRY_DNS_{name}.*{said}"):
        loaded(tmp_path, **{name: text})


def test_a_zone_without_an_address_is_doubted(tmp_path: Path) -> None:
    (warning,) = loaded(tmp_path, ZONE="internal").warnings

    assert "no effect without SERVICE_REGISTRY_DNS_BIND" in warning


@pytest.mark.slow
def test_a_replica_without_dns_does_not_load_its_library() -> None:
    code = (
        "import sys, registry.cli, registry.node.node; sys.exit('dns' in sys.modules)"
    )

    subprocess.run([sys.executable, "-c", code], cwd=TOP, check=True, timeout=60)
