"""Runs the command line in this process."""

import socket

from click.testing import CliRunner, Result

from registry.commands.root import root


def run(url: str, *arguments: str) -> Result:
    """Run a command against ``url``, named in the environment."""
    return CliRunner().invoke(root, arguments, env={"SERVICE_REGISTRY_URL": url})


def unused_url() -> str:
    """Return an address where nothing listens."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"http://127.0.0.1:{probe.getsockname()[1]}"
