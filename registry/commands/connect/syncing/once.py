"""`--once` and `--dry-run`: reconcile a single time, and print a report."""

import asyncio
from collections import Counter
from contextlib import suppress

from registry.client import RegistryError, Unavailable
from registry.commands import failures
from registry.commands.asking.replicas import waiting_for_cluster
from registry.commands.printing.output import plain, print_json, say
from registry.commands.printing.waiting import waiting_for
from registry.support.names.addresses import host_port
from registry.sync.reconciler import Change, Reconciler
from registry.sync.source import Source
from registry.sync.target_registry import TargetRegistry
from registry.wire.syncs import Copy

FIRST_LIST_S = 120.0
_SIGNS = {"added": "+", "changed": "~", "removed": "-", "self_registered": "="}
_FIELDS = ("service_id", "origin", "digest", "service_name", "host", "port")


async def apply_once(
    source: Source, target: TargetRegistry, *, is_dry_run: bool, output: str
) -> None:
    """Sync once, with copies that never expire, or show the changes of a dry run.

    Raises CommandFailed.
    """
    changes: list[Change] = []
    reconciler = Reconciler(
        source, target, changes.append, ttl_s=0.0, is_dry_run=is_dry_run
    )
    try:
        with waiting_for("the list of the source"):
            await _read(source)
        with waiting_for_cluster(list(target.asker.replicas.urls)):
            await (reconciler.read_copies() if is_dry_run else reconciler.report())
            await reconciler.reconcile()
            if not is_dry_run:
                await reconciler.report(is_stopping=True)
    except Unavailable as error:
        raise failures.Unavailable(str(error)) from None
    except RegistryError as error:
        raise failures.CommandFailed(str(error)) from None
    finally:
        await target.transport.close()
    changed_ids = {change.copy.service_id for change in changes}
    others = [
        one for one in reconciler.known.values() if one.service_id not in changed_ids
    ]
    changes += [Change("self_registered", one) for one in others if one.waiting]
    problems, warnings = reconciler.problems(), [*reconciler.listing.warnings]
    warnings += [f"{c.copy.origin}: {text}" for c in changes for text in c.warnings]
    counts = Counter(change.result for change in changes)
    unchanged = sum(not one.waiting for one in others)
    if output == "json":
        print_json(
            {
                "sync": source.name,
                "dry_run": is_dry_run,
                **{
                    result: [_fields(c.copy) for c in changes if c.result == result]
                    for result in _SIGNS
                },
                "unchanged": unchanged,
                "problems": problems,
                "warnings": warnings,
            }
        )
    else:
        for warning in warnings:
            say(f"registry: {warning}", err=True)
        summary = (
            f"sync {source.name}: {counts['added']} added, {counts['changed']} changed,"
            f" {counts['removed']} removed, {unchanged} unchanged"
        )
        ending = " (dry run: nothing was written)" if is_dry_run else ""
        say(*map(_line, changes), summary + ending)
    if problems:
        raise failures.CommandFailed("\n  ".join(["not all is synced:", *problems]))


async def _read(source: Source) -> None:
    async with asyncio.TaskGroup() as group:
        following = group.create_task(source.follow())
        with suppress(TimeoutError):
            await asyncio.wait_for(source.updated.wait(), FIRST_LIST_S)
        following.cancel()
    if source.error:
        raise failures.CommandFailed(source.error)


def _fields(copy: Copy) -> dict[str, object]:
    return {name: getattr(copy, name) for name in _FIELDS}


def _line(change: Change) -> str:
    copy = change.copy
    note = f"; unhealthy: {change.health_problem}" if change.health_problem else ""
    if change.result == "self_registered":
        note = "; no copy is needed, as it has registered itself"
    where = f"{plain(copy.service_name)} {host_port(plain(copy.host), copy.port)}"
    return f"{_SIGNS[change.result]} {where} ({copy.origin}{note})"
