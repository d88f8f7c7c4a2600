"""`registry import`: migrates from another registry without restarting services."""

import asyncio
import re
import ssl
from collections import Counter
from collections.abc import Iterable, Sequence
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import unquote

import click

from registry.client.authorities import trusting
from registry.commands import failures
from registry.commands.asking.own_replica import named_authorities
from registry.commands.asking.replicas import (
    authorization_for,
    parse_urls,
    program_options,
    waiting_for_cluster,
)
from registry.commands.printing.output import json_text, plain, say
from registry.commands.printing.waiting import waiting_for
from registry.support.names.addresses import host_port
from registry.support.outbound import client_tls
from registry.sync.errors import UnusableSetting
from registry.sync.importing.source import (
    API_PATHS,
    CONSUL,
    EARLIER,
    EUREKA,
    SAME_CLUSTER,
    TOKEN_SETTING,
    Source,
    start_of_api_path,
)

if TYPE_CHECKING:
    from registry.sync.importing.adapter import ImportEvent

ARGUMENT = "EARLIER_URL"
_LOGIN = re.compile(r"(?P<scheme>https?://)?(?P<login>[^/]*)@(?P<rest>[^@]*)")
# Split at a comma only if the next URL follows it, because a password may contain
# commas.
_NEXT_URL = re.compile(r"\s*,\s*(?=https?://|$)")
_CONSULS_PAGE = re.compile(r"/ui/(#|[^/@]+/(services|nodes|overview)\b)[^@]*$")

# If a batch has more events than this, only the events with a note are printed one by
# one. The others are only counted.
MAX_LINES = 50
RESULTS = {
    "copied": "copied",
    "known": "already here",
    "ended": "not copied",
    "refused": "NOT COPIED",
    "left": "has left",
}
# Only imports from Eureka and Consul have these results.
MORE_RESULTS = {
    "moved": "moved here",
    "exported": "registered at the source",
    "withdrawn": "removed at the source",
}


@click.command(name="import")
@click.argument("earlier", metavar=ARGUMENT)
@click.option("--follow", is_flag=True, help="Keep the copies up to date until ctrl-C.")
@click.option(
    "--from",
    "kind",
    type=click.Choice([EARLIER, EUREKA, CONSUL], case_sensitive=False),
    help="The kind of source. By default it is detected from its URL or responses.",
)
@click.option(
    "--both-ways",
    is_flag=True,
    help="With --follow: also register our instances at Eureka or Consul.",
)
@click.option(
    "--ca-file",
    default="",
    metavar="FILE",
    help="The certificate authority of the source. That of the replicas at --url comes"
    " from SERVICE_REGISTRY_CA_FILE.",
)
@click.option(
    "--health-endpoint",
    default="/health",
    show_default=True,
    help="Health check path for copied services that have none, if they answer there.",
)
@partial(program_options, has_ca_option=False)
def import_(
    *,
    earlier: str,
    follow: bool,
    kind: str | None,
    both_ways: bool,
    ca_file: str,
    health_endpoint: str,
    url: str,
    output: str,
) -> None:
    """Copy the services of Eureka, Consul or another registry.

    EARLIER_URL is the source: the registry that you move away from. With --from
    earlier, the source is this product's predecessor, which is written in Rust and has
    the same HTTP API. See docs/guides/migration.md.

    The copies keep their ids, so the services can send their heartbeats here. With
    --follow, later registrations and deregistrations at the source are copied, too. If
    the source cannot be reached, or has lost its list, no service is removed. The exit
    code is 1 if something could not be copied.

    For the source, put Eureka's login into its URL. Put Consul's token into
    CONSUL_HTTP_TOKEN, or into the file that CONSUL_HTTP_TOKEN_FILE names. In this
    command, --ca-file names the certificate authority of the source.

    For this cluster, use --url, --token-file and SERVICE_REGISTRY_CA_FILE.

    \b
    Examples:
      registry import http://eureka:8761/eureka --follow
      registry import http://consul:8500 --from consul
    """
    source, urls = parse_source(earlier, kind or ""), parse_urls(url)
    if source.root in urls:
        raise failures.WrongSetting(SAME_CLUSTER)
    if both_ways and not follow:
        raise failures.WrongSetting("--both-ways needs --follow")
    tls, token = authorities(ca_file), authorization_for(urls)
    own_tls = named_authorities(urls)
    # Imported here, as they load aiohttp, which other commands do not need.
    from registry.client import RegistryError, Unavailable
    from registry.sync.importing import connecting

    def warn(text: str) -> None:
        say(f"registry: {text}", err=True)

    if source.peers:
        warn(f"only {source.name} is asked, as Eureka's peers have the same list")
    if not source.kind:
        # Find out which kind of registry the source is. If it does not respond, assume
        # the kind ``silent``. That is normally EARLIER, this product's predecessor. But
        # EARLIER allows neither a login nor --both-ways, and an error about those would
        # hide the real problem. So if the user gave one of them, assume Eureka.
        silent = EUREKA if source.login or both_ways else EARLIER
        with waiting_for(f"an answer from {source.name}"):
            kind = asyncio.run(connecting.recognise(source, tls, silent))
        source = replace(source, kind=kind)
    if source.kind == EARLIER:
        # Now that the kind is known, parse the URL again. For this kind of source, the
        # parser rejects a URL that contains a user or password.
        source = parse_source(earlier, EARLIER)
        if both_ways:
            raise failures.WrongSetting(
                "--both-ways is for Eureka and Consul: name one with --from"
            )
    elif source.kind == CONSUL and source.login:
        raise failures.WrongSetting(f"Consul's token belongs into {TOKEN_SETTING}")
    results = RESULTS if source.kind == EARLIER else RESULTS | MORE_RESULTS
    show = partial(_print_json, results) if output == "json" else _print_lines
    first_round = ExitStack()

    def report(events: Sequence[ImportEvent]) -> None:
        first_round.close()
        show(events)

    options = connecting.Options(
        source=source,
        tls=tls,
        urls=urls,
        token=token,
        own_tls=own_tls,
        is_followed=follow,
        is_both_ways=both_ways,
        health_endpoint=health_endpoint,
    )
    try:
        with first_round:
            what = f"the services of {source.name} to be copied"
            first_round.enter_context(waiting_for_cluster(urls, what))
            refused = asyncio.run(connecting.follow(options, report, warn))
    except KeyboardInterrupt:
        # Without --follow, Ctrl-C leaves the import incomplete, which is an error.
        if not follow:
            raise
        return
    except UnusableSetting as error:
        raise failures.WrongSetting(str(error)) from None
    except Unavailable as error:
        raise failures.Unavailable(str(error)) from None
    except RegistryError as error:
        raise failures.CommandFailed(str(error)) from None
    if refused:
        raise failures.CommandFailed(f"{refused} could not be copied")


def parse_source(text: str, kind: str) -> Source:
    """Parse the source's URL. ``kind`` is from --from, or empty. Raises WrongSetting.

    If the text lists several Eureka servers, as `defaultZone` does, only the first is
    used. Each server has its own registration times, so switching servers would look
    like a restart of all instances.
    """
    first, *others = _NEXT_URL.split(text)
    if others and kind in ("", EUREKA):
        source = _parse_one(first, kind)
        if source.kind == EUREKA:
            return replace(source, peers=sum(map(bool, others)))
    return _parse_one(text, kind)


def _parse_one(text: str, kind: str) -> Source:
    if kind in ("", CONSUL) and _CONSULS_PAGE.search(text):
        # Do not just use the host of this dashboard URL. The host may belong to one
        # datacenter while the dashboard shows another.
        raise failures.WrongSetting(
            f"{ARGUMENT} is a page of Consul's dashboard: name an agent of that"
            " datacenter, without /ui and what follows"
        )
    login, address = "", text
    if kind != EARLIER and (found := _LOGIN.fullmatch(text.strip())):
        login, address = found["login"], (found["scheme"] or "") + found["rest"]
    elif kind != EARLIER and "@" in text and (kind or "/eureka" in text):
        raise failures.WrongSetting(
            f"{ARGUMENT}: name one address, and write a slash in its password as %2F"
        )
    if "://" not in address and any(
        ending.search(address.rstrip("/")) for ending in API_PATHS.values()
    ):
        address = f"http://{address}"
    urls = parse_urls(address, ARGUMENT)
    if len(urls) != 1:
        raise failures.WrongSetting("name one address of the source")
    url = urls[0].rstrip("/") if kind != EARLIER else urls[0]
    named = (
        k
        for k, ending in API_PATHS.items()
        if start_of_api_path(ending, url) < len(url)
    )
    kind = kind or next(named, "")
    user, _, password = login.partition(":")
    return Source(url, kind, login and f"{unquote(user)}:{unquote(password)}")


def authorities(file: str) -> ssl.SSLContext:
    """Return the TLS context that verifies the source. Raises WrongSetting."""
    if not file:
        return client_tls.system_https()
    try:
        return trusting(file)
    except ValueError as error:
        raise failures.WrongSetting(f"--ca-file {file}: {error}") from None


def _print_lines(events: Sequence[ImportEvent]) -> None:
    """Print a line for each service, and then how many services had each result."""
    if not events:
        say("nothing is registered there")
        return
    words = RESULTS | MORE_RESULTS
    for one in events:
        if one.note or len(events) <= MAX_LINES:
            found, note = one.found, f": {plain(one.note)}" if one.note else ""
            where = (
                f"{plain(found.name)} {host_port(plain(found.host), plain(found.port))}"
            )
            say(f"{where} ({plain(found.service_id)}) {words[one.result]}{note}")
    counts = Counter(words[one.result] for one in events)
    say(", ".join(f"{count} {word}" for word, count in counts.items()))


def _print_json(results: Iterable[str], events: Sequence[ImportEvent]) -> None:
    """Print one line of JSON with the services, grouped by result."""
    document: dict[str, list[dict[str, object]]] = {result: [] for result in results}
    for one in events:
        found = one.found
        fields: dict[str, object] = {
            "service_id": found.service_id,
            "service_name": found.name,
            "host": found.host,
            "port": found.port,
        }
        document[one.result].append(fields | ({"note": one.note} if one.note else {}))
    click.echo(json_text(document, indent=None))
