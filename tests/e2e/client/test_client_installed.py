"""The client as its users get it: a wheel, its own packages, and none of the server."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.machine.installed import install

pytestmark = [
    pytest.mark.e2e,
    pytest.mark.xdist_group("installed"),
    pytest.mark.before_release,
]

PROJECT = '''
"""A service that uses the registry's client."""

from registry.client import AsyncRegistry, Instance, Registry


async def find(name: str) -> list[Instance]:
    async with AsyncRegistry("http://localhost:8100") as registry:
        async with registry.registered(name, port=80, metadata={"a": 1}) as me:
            reveal_type(me.status)
        return await registry.discover(name, zone="a")


def ask(registry: Registry) -> str:
    reveal_type(registry.discover("billing"))
    with registry.call("billing") as instance:
        return instance.url("/")


Registry().discover("billing", zone=1)
'''

# Its types are not ours to check, and take long.
SETTINGS = """
[mypy]
[mypy-aiohttp.*]
follow_imports = skip
"""


@pytest.fixture(scope="module")
def python(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Make an environment with the wheel and what its base requires."""
    return install(str(wheel), tmp_path_factory.mktemp("client")) / "python"


def test_client_needs_no_package_of_the_server(
    python: Path, tmp_path: Path, closed_port: int
) -> None:
    text = """
import asyncio, importlib.util, sys
from registry.client import AsyncRegistry, Unavailable
for name in ("orjson", "click", "pysyncobj", "structlog"):
    assert importlib.util.find_spec(name) is None, name
async def main():
    async with AsyncRegistry(sys.argv[1], timeout_s=0.2) as registry:
        try:
            await registry.discover("billing")
        except Unavailable as error:
            print(error.retry_safe)
asyncio.run(main())
"""
    said = subprocess.run(
        [python, "-I", "-c", text, f"http://127.0.0.1:{closed_port}"],
        cwd=tmp_path,
        check=True,
        capture_output=True,
        text=True,
        timeout=60,
    ).stdout

    assert said.strip() == "True"


def test_a_type_checker_sees_everything(python: Path, tmp_path: Path) -> None:
    project = tmp_path / "service.py"
    project.write_text(PROJECT)
    settings = tmp_path / "mypy.ini"
    settings.write_text(SETTINGS)
    check = [sys.executable, "-m", "mypy", "--strict", "--no-incremental"]
    check += ["--config-file", str(settings)]
    check += ["--python-executable", str(python), str(project)]
    said = subprocess.run(
        check, cwd=tmp_path, check=False, capture_output=True, text=True, timeout=120
    ).stdout.splitlines()

    assert len(said) == 4, said
    assert 'type is "registry.client.presence.keeper.RegistrationStatus"' in said[0]
    assert 'type is "list[registry.client.instance.Instance]"' in said[1]
    assert 'Argument "zone" has incompatible type "int"; expected "str"' in said[2]
