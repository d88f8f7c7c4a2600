"""The command `registry sync files`."""

from typing import Any

import click

from registry.commands.asking.replicas import parse_urls
from registry.commands.connect.syncing.starting import checked_name, start, sync_options
from registry.commands.failures import WrongSetting
from registry.support.names.addresses import is_wildcard


@click.command()
@click.argument("folder", metavar="DIR", type=click.Path(readable=False))
@click.option("--once", is_flag=True, help="Register the services for good, and exit.")
@click.option(
    "--name",
    help="The name of this sync. Default: made of the host name and the path of DIR."
    " Set it in pipelines and containers, where these change.",
)
@click.option(
    "--host",
    default="",
    help="The address of this machine, for definitions without an address and for"
    " checks of localhost.",
)
@sync_options("1h")
def files(folder: str, name: str | None, host: str, **options: Any) -> None:
    """Register the services that the files in DIR define.

    A JSON, YAML or TOML file holds the body of POST /register, or a list of such
    bodies. Consul's definitions in JSON or HCL work, too. The sync follows changes of
    the files. The services of a broken or empty file stay as they are. To remove them,
    write [] into the file, or services = [] in TOML and HCL.

    \b
    Examples:
      registry sync files services/ --dry-run
      registry sync files services/ --once --name databases
      registry sync files /etc/consul.d --host 10.0.0.7
    """
    # Imported here, as they load the server's parsers.
    from registry.http.reading.hosts import is_host
    from registry.sync.files.source import FileSource

    if not folder:
        raise WrongSetting("DIR is empty: name a folder, or . for the current one")
    if host and (not is_host(host) or is_wildcard(host)):
        raise WrongSetting(
            f"--host {host!r} must be one machine's name or address, without a port"
        )
    name = "" if name is None else checked_name(name, "--name")
    once, is_dry_run = options["once"], options["dry_run"]
    urls = parse_urls(options["url"])
    source = FileSource(folder, name, host, urls=urls, once=once, is_dry_run=is_dry_run)
    start(source, **options)
