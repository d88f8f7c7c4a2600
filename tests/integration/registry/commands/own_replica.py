"""Runs the command line with the settings of a replica on the same machine."""

from click.testing import CliRunner, Result

from registry.commands.root import root

CERTIFICATE, KEY = "SERVICE_REGISTRY_TLS_CERT_FILE", "SERVICE_REGISTRY_TLS_KEY_FILE"


def run(url: str, *arguments: str, **settings: str) -> Result:
    return CliRunner().invoke(root, [*arguments, "--url", url], env=settings)
