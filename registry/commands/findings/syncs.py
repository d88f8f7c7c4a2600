"""Syncs that are stale or gone, or that cannot list a part of their source."""

from collections.abc import Iterator, Sequence

from registry.commands.all_replicas import ClusterState
from registry.commands.answer import objects_in
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.findings.services import current_urls
from registry.commands.replicas import ask_pages
from registry.services.advice import Finding

UNKNOWN = "syncs_unknown"
CODES = ("sync_gone", "sync_stale", "sync_problems", UNKNOWN)
# How many findings of one kind are shown.
MAX_SHOWN = 5


def sync_problems(state: ClusterState, named: Sequence[str]) -> Iterator[Finding]:
    """Ask a replica whose list is up to date; ``named`` are the user's addresses."""
    urls = current_urls(state, named)
    try:
        syncs = ask_pages(urls, "syncs") if urls else []
    except Unavailable as error:
        reason = error.message.partition("\n")[0]
        yield Finding(UNKNOWN, f"it is unknown how the syncs are: {reason}")
        return
    except CommandFailed:
        # Older replicas have no syncs. The note on services names a missing right.
        return
    by_code: dict[str, list[Finding]] = {}
    for one in (each for sync in syncs for each in objects_in(sync.get("findings"))):
        code, text, advice = (str(one.get(name)) for name in Finding.__struct_fields__)
        by_code.setdefault(code, []).append(Finding(code, text, advice))
    for code, found in by_code.items():
        yield from found[:MAX_SHOWN]
        if (more := len(found) - MAX_SHOWN) > 0:
            yield Finding(code, f"and {more} more such syncs", "`registry sync list`")
