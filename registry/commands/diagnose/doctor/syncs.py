"""Finds syncs that are stale, gone or incomplete, and shows datacenter links."""

from collections.abc import Iterator, Sequence
from contextlib import suppress

from registry.commands.asking.all_replicas import ClusterState
from registry.commands.asking.answer import read_as
from registry.commands.asking.replicas import ask, ask_pages
from registry.commands.diagnose.doctor.services import current_urls
from registry.commands.diagnose.why import link_line
from registry.commands.failures import CommandFailed, Unavailable
from registry.config.settings import ConsulConfig
from registry.support.names.remote_names import datacenter_of, is_remote
from registry.wire.advice import finding
from registry.wire.cluster import Cluster
from registry.wire.findings import Finding
from registry.wire.syncs import Sync

UNKNOWN = "syncs_unknown"
CODES = ("sync_gone", "sync_stale", "sync_problems", "default_datacenter", UNKNOWN)
# The code of the finding that shows a link's state. This finding appears even if all is
# well.
LINK = "link"
# How many findings of one kind are shown.
MAX_SHOWN = 5


def sync_problems(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Get the syncs' findings from an up-to-date replica.

    ``named`` holds the addresses in --url.
    """
    urls = current_urls(state, named)
    try:
        syncs = read_as(ask_pages(urls, "syncs"), list[Sync]) if urls else []
    except Unavailable as error:
        reason = error.message.partition("\n")[0]
        yield Finding(UNKNOWN, f"it is unknown how the syncs are: {reason}")
        return
    except CommandFailed:
        # Either the replica is too old to have syncs, or the token lacks a permission.
        # The note about services already reports a missing permission.
        return
    if links := [one for one in syncs if is_remote(one.name)]:
        for link in links:
            line = link_line(datacenter_of(link.name), link.state, link.age_seconds)
            yield Finding(LINK, f"{line}; copies: {link.copies}")
        yield from _default_name(urls)
    by_code: dict[str, list[Finding]] = {}
    for one in (each for sync in syncs for each in sync.findings):
        by_code.setdefault(one.code, []).append(one)
    for code, found in by_code.items():
        yield from found[:MAX_SHOWN]
        if (more := len(found) - MAX_SHOWN) > 0:
            yield Finding(code, f"and {more} more such syncs", "`registry sync list`")


def _default_name(urls: list[str]) -> Iterator[Finding]:
    default = ConsulConfig().datacenter
    with suppress(CommandFailed):
        cluster = ask(urls, "GET", "/cluster", has="node_id").read(Cluster)
        if cluster.datacenter == default:
            text = f"this datacenter has links, but still the default name {default}"
            yield finding("default_datacenter", f"{text}, which others may have, too")
