"""The command `registry sync datacenter`."""

import os
import re
from typing import Any
from urllib.parse import quote

import click

from registry.commands.arguments.options import Count
from registry.commands.asking.replicas import parse_urls
from registry.commands.connect.syncing.starting import start, sync_options
from registry.commands.failures import WrongSetting
from registry.state.catalog import limits
from registry.support.names.prefix_patterns import overlaps
from registry.support.names.remote_names import (
    DATACENTER_PATTERN,
    DATACENTER_RULE,
    linked_datacenter,
)
from registry.sync.errors import UnusableSetting

# The maximum total length of the --service patterns. They are sent in each URL, and a
# URL is limited to 8 KiB.
MAX_SERVICES_CHARS = 4_096


@click.command(context_settings={"allow_extra_args": True})
@click.argument("name")
@click.option(
    "--from",
    "source_urls",
    required=True,
    metavar="URLS",
    help="The replicas of the other datacenter, with commas between them.",
)
@click.option(
    "--from-token-file",
    metavar="FILE",
    help="The token for the other datacenter; it needs only `discover` there.",
)
@click.option(
    "--from-ca-file",
    metavar="FILE",
    help="The certificate authority of the other datacenter. Default: the system's.",
)
@click.option(
    "--service",
    "services",
    multiple=True,
    metavar="PATTERN",
    help="Copy this service, or with 'shop*' all that begin so; may be repeated."
    " Default: all that the token may discover.",
)
@click.option(
    "--failover",
    is_flag=True,
    help="While a service lists no instance here, list those of the other datacenter.",
)
@click.option(
    "--failover-for",
    multiple=True,
    metavar="PATTERN",
    help="Like --failover, for these services only; may be repeated.",
)
@click.option(
    "--order",
    type=Count(0, limits.MAX_LINK_ORDER),
    default=0,
    metavar="N",
    help="With several links, a service fails over to the lowest. Default: 0.",
)
@sync_options("1h", "How long the copies stay after the source was last read.")
def datacenter(
    name: str,
    source_urls: str,
    from_token_file: str | None,
    from_ca_file: str | None,
    services: tuple[str, ...],
    *,
    failover: bool,
    failover_for: tuple[str, ...],
    order: int,
    **options: Any,
) -> None:
    """Link another datacenter: list its services as SERVICE@NAME.

    --url, --token-file and --ca-file are for this datacenter, and are never used for
    the other one. For the other datacenter, use --from, --from-token-file and
    --from-ca-file.

    \b
    Example:
      registry sync datacenter west --from https://west-a:8100 --failover
    """
    # Imported here, as they load aiohttp, which other commands do not need.
    from registry.sync.datacenter.replicas import Replicas
    from registry.sync.datacenter.source import GRACE_S, DatacenterSource

    name = checked_datacenter(name)
    if extra := click.get_current_context().args:
        raise WrongSetting(
            f"{extra[0]!r} belongs to no option: write each service behind --service or"
            " --failover-for, and a pattern with * in quotes"
        )
    if failover and failover_for:
        raise WrongSetting(
            "--failover is for all services, and --failover-for for some: give only one"
        )
    _check_patterns("--service", services)
    _check_patterns("--failover-for", failover_for)
    for one in failover_for if services else ():
        if not overlaps(services, one):
            raise WrongSetting(f"--failover-for {one} needs --service {one}, too")
    if sum(len(quote(one)) for one in services) > MAX_SERVICES_CHARS:
        raise WrongSetting(
            f"all --service together may have {MAX_SERVICES_CHARS} characters: use"
            " prefixes with *"
        )
    files = {"--from-token-file": from_token_file, "--from-ca-file": from_ca_file}
    for option, file in files.items():
        if file == "":
            raise WrongSetting(f"{option} is empty; is a shell variable unset?")
    if "@" in source_urls:
        raise WrongSetting("--from may have no login: use --from-token-file")
    urls = parse_urls(source_urls, "--from")
    try:
        replicas = Replicas(urls, services, from_token_file or "", from_ca_file or "")
    except UnusableSetting as error:
        raise WrongSetting(str(error)) from None
    source = DatacenterSource(
        name,
        replicas,
        failover=("*",) if failover else failover_for,
        order=order,
        grace_s=min(GRACE_S, options["ttl_s"]),
    )
    start(source, **options)


def checked_datacenter(name: str) -> str:
    """Validate a datacenter's name, and return it without a leading "@".

    Both ``west`` and ``@west`` give ``west``. Raises WrongSetting.
    """
    if not re.fullmatch(DATACENTER_PATTERN, plain := linked_datacenter(name)):
        raise WrongSetting(f"the datacenter {plain!r} {DATACENTER_RULE}")
    return plain


def _check_patterns(option: str, patterns: tuple[str, ...]) -> None:
    if len(patterns) > limits.MAX_LINK_PATTERNS:
        raise WrongSetting(f"{option} may be given {limits.MAX_LINK_PATTERNS} times")
    for pattern in patterns:
        if not re.fullmatch(limits.SERVICES_PATTERN, pattern):
            raise WrongSetting(f"{option} {pattern!r} {limits.SERVICES_RULE}")
        if "." in pattern and os.path.isfile(pattern):
            raise WrongSetting(
                f"{option} {pattern!r} is a file here: write a pattern with * in"
                " quotes, or the shell replaces it. If a service has that name, run"
                " this command in another folder"
            )
