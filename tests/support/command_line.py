"""Runs the command line in this process."""

from click.testing import CliRunner, Result

from bench.launchers.ports import LOOPBACK, reserved_port
from registry.commands.root import root


def run(url: str, *arguments: str) -> Result:
    """Run a command against ``url``, named in the environment."""
    return CliRunner().invoke(root, arguments, env={"SERVICE_REGISTRY_URL": url})


def unused_url() -> str:
    """Return an address where nothing listens."""
    return f"http://{LOOPBACK}:{reserved_port()}"
