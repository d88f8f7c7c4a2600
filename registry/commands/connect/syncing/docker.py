"""The command `registry sync docker`."""

import os
from typing import Any

import click

from registry.commands.asking.replicas import parse_urls
from registry.commands.connect.syncing.starting import checked_name, start, sync_options
from registry.commands.failures import WrongSetting
from registry.sync.errors import UnusableSetting


@click.command()
@click.option(
    "--host",
    metavar="ADDRESS",
    help="Where callers reach the published ports. Default: the address of this"
    " machine on the way to the registry, if docker runs here.",
)
@click.option(
    "--network",
    metavar="NAME",
    help="List each container at its address in this network of docker, instead of"
    " at a published port.",
)
@click.option(
    "--name", metavar="NAME", help="The sync's name. Default: made from the engine's."
)
@sync_options("10m")
def docker(
    host: str | None, network: str | None, name: str | None, **options: Any
) -> None:
    """Register the containers labelled service-registry.name.

    DOCKER_HOST, DOCKER_TLS_VERIFY and DOCKER_CERT_PATH say where the engine is.

    \b
    Further labels, each after `service-registry.`:
      port, host, network, tags, metadata.KEY, zone, version, weight,
      health-endpoint, check, interval, timeout

    \b
    Examples:
      registry sync docker --dry-run
      registry sync docker --host 10.0.0.7
    """
    # Imported here, as they load aiohttp, which other commands do not need.
    from registry.sync.docker.engine import Address
    from registry.sync.docker.labels import HOST_RULE, callable_host
    from registry.sync.docker.source import DockerSource

    if host is not None and not callable_host(host):
        raise WrongSetting(f"--host {host!r} must be {HOST_RULE}")
    if network == "":
        raise WrongSetting("--network is empty; is a shell variable unset?")
    try:
        address = Address.of(os.environ)
    except UnusableSetting as error:
        raise WrongSetting(str(error)) from None
    source = DockerSource(
        address,
        parse_urls(options["url"]),
        name="" if name is None else checked_name(name, "--name"),
        host=host or "",
        network=network or "",
    )
    start(source, **options)
