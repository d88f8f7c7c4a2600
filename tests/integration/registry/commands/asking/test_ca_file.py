"""SERVICE_REGISTRY_CA_FILE names the authority of the registry, and of nothing else."""

import asyncio
from pathlib import Path

import pytest
from click.testing import CliRunner

from bench.launchers.certificates import Authority
from registry.client import AsyncRegistry, Unavailable
from registry.commands.root import root
from registry.http.access.certificates import Certificates
from tests.integration.registry.commands.own_replica import run
from tests.support.api.tls import files_of, serving

SETTING = "SERVICE_REGISTRY_CA_FILE"


@pytest.mark.parametrize(
    "command",
    [
        ("services",),
        ("doctor",),
        ("watch", "shop"),
        ("import", "http://localhost:1"),
        ("run", "--name", "shop", "--port", "1", "true"),
    ],
    ids=lambda command: command[0],
)
def test_a_missing_file_is_a_wrong_setting(
    command: tuple[str, ...], tmp_path: Path
) -> None:
    settings = {SETTING: f"{tmp_path}/ca.pem"}
    done = CliRunner().invoke(
        root, command, env=settings | {"SERVICE_REGISTRY_URL": "https://localhost:2"}
    )

    assert done.exit_code == 2, done.output
    assert f"{SETTING}: {tmp_path}/ca.pem: No such file" in done.output


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        ("srt_token", "holds no CERTIFICATE"),
        ("-----BEGIN CERTIFICATE-----\nMII", "holds a damaged certificate"),
    ],
)
def test_a_wrong_file_matters_only_for_https(
    content: str, cause: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "ca.pem").write_text(content)
    monkeypatch.setenv(SETTING, str(tmp_path / "ca.pem"))

    AsyncRegistry("http://localhost:1")
    with pytest.raises(ValueError, match=f"{SETTING}: .*ca.pem: {cause}"):
        AsyncRegistry("https://localhost:1")


@pytest.mark.slow
async def test_only_the_registry_is_verified_by_the_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authority = Authority(tmp_path)
    certificates = Certificates(files_of(authority), are_clients_known_otherwise=True)
    monkeypatch.setenv(SETTING, str(authority.ca_file))
    async with serving(certificates) as port, serving(certificates) as source_port:
        url, source = f"https://localhost:{port}", f"https://localhost:{source_port}"
        # It asks the registry first, and then the source.
        done = await asyncio.to_thread(run, url, "import", source, "--from", "consul")
        monkeypatch.setenv(SETTING, str(Authority(tmp_path, "other").ca_file))
        async with AsyncRegistry(url, timeout_s=0.2) as registry:
            with pytest.raises(Unavailable, match=rf"not in .*other.pem \({SETTING}"):
                await registry.discover("shop")

    assert f"{source}: its certificate is not trusted" in done.output
    assert SETTING not in done.output
