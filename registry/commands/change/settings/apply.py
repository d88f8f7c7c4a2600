"""`registry apply`: change the cluster's settings to match some files."""

import signal
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from difflib import unified_diff
from itertools import islice

import click

from registry.commands.asking.replicas import parse_urls, target_options
from registry.commands.change.expect import unknown_name
from registry.commands.change.settings import cluster
from registry.commands.change.settings.changes import (
    Change,
    Difference,
    ExpectationChange,
    KeyChange,
    Patterns,
    PolicyChange,
    StoredPolicy,
    compare,
)
from registry.commands.change.settings.files import FileSettings, read_path, written
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.look.outages import callers_of
from registry.commands.look.services import is_known
from registry.commands.look.states import state_of
from registry.commands.printing.output import note, print_json, say
from registry.errors import NotPermitted
from registry.routing.policies import wording
from registry.state.catalog.policies.policy import DEFAULT
from registry.state.catalog.policies.policy_history import default_route
from registry.support.names.prefix_patterns import matches
from registry.support.wording.enumerations import listed
from registry.sync.files.scan import MAX_NAMED
from registry.wire.cluster import Access

# A diff compares at most this many lines, because it takes quadratic time. Longer
# values are shown in full.
MAX_DIFF_LINES = 2_000
# Suggest corrections for at most this many names, as each search is slow on a replica.
MAX_UNKNOWN_NAMES = 20
_SIGNS = {"add": ("+", "green"), "change": ("~", "yellow"), "remove": ("-", "red")}


@dataclass(slots=True)
class _Shown:
    """One change in the output. ``done`` is None if its request got no response."""

    action: str
    kind: str
    name: str
    details: list[str]
    done: bool | None = False


def patterns_in(
    _context: object, _option: object, given: Sequence[str]
) -> Sequence[str]:
    """Validate an option's name patterns. This is a Click callback.

    A pattern must be one name, or a prefix followed by a star. Others, such as
    `config/` or `a*b`, are refused, as they would not match what the user expects.
    """
    for one in given:
        if not one or "*" in one[:-1] or one.endswith("/"):
            raise click.BadParameter(
                f"{one!r} must be one name, or end in its only star, as 'config/*' does"
            )
    return given


@click.command()
@click.argument("path", type=click.Path(allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Only show what would change.")
@click.option(
    "--check", is_flag=True, help="Like --dry-run, but exit with 1 if anything differs."
)
@click.option(
    "--prune",
    metavar="PATTERN",
    multiple=True,
    callback=patterns_in,
    help="Remove what the files lack: of services, as in 'shop*', or with a slash,"
    " of keys, as in 'config/shop/*'. May be repeated.",
)
@click.option("--show-values", is_flag=True, help="Show the values of keys, too.")
@target_options
def apply(
    path: str,
    prune: tuple[str, ...],
    url: str,
    output: str,
    *,
    dry_run: bool,
    check: bool,
    show_values: bool,
) -> None:
    """Set the expectations, policies and keys that files describe.

    PATH is a file or a folder of YAML, JSON, TOML or HCL, or - for standard input. Only
    what differs is written. Locked keys and the split of a release stay as they are.

    \b
      services:
        shop:
          expect: 3
          policy: {retry: {attempts: 3}}
      keys:
        config/shop/timeout: 5s

    \b
    Examples:
      registry apply settings.yaml --dry-run
      registry apply settings/ --prune 'shop*' --prune 'config/shop/*'
    """
    urls, pruned, writes = parse_urls(url), Patterns.of(prune), not (dry_run or check)
    wanted = read_path(path, prunes=bool(prune))
    access = cluster.access_at(urls)
    # Check the permissions first. The registry omits from its lists the settings that
    # the token may not read, so those settings would seem to be missing.
    services = {*wanted.expectations, *wanted.policies, *pruned.services}
    _fail_if_lacking(
        _lacking(access, discover=services, read_keys={*wanted.keys, *pruned.keys})
    )
    found = compare(wanted, cluster.read(urls, wanted, pruned), pruned)
    _refuse_doubtful_removals(wanted, found.changes)
    if "*" in prune and wanted.keys and not pruned.keys:
        found.notes.append("to prune keys, give a pattern with a slash: 'config/*'")
    found.changes = [one for one in found.changes if _is_safe(urls, one, found)]
    found.notes += islice(_unknown_names(urls, found.changes), MAX_UNKNOWN_NAMES)
    lacking = _lacking_to_write(access, found.changes)
    if writes:
        _fail_if_lacking(lacking)
    found.notes += (f"to apply this, {text}" for text in lacking)
    found.notes += (
        f"to record which shares of versions were applied, {text}"
        for text in _lacking_to_record(access, found.unrecorded)
    )
    shown = [_shown(one, show_values=show_values) for one in found.changes]
    if output != "json":
        _show(shown, found)
    try:
        if writes:
            _write(urls, found.changes, shown)
            if shown:
                _read_back(urls, wanted, pruned, found)
            _record_applied(urls, access, found)
    except CommandFailed as error:
        if error.has_code("key_changed") or error.has_code("differs"):
            _put_back_keys(urls, found.changes, shown, error)
        raise
    finally:
        if output == "json":
            changes = list(map(asdict, shown))
            print_json(
                {"changes": changes, "blocked": found.blocked, "notes": found.notes}
            )
    if output != "json" and (shown or not found.blocked):
        tense = "made" if writes else "to make; nothing was changed"
        say(f"{_counted(shown)} {tense}" if shown else "nothing to change")
    if writes and found.blocked:
        raise CommandFailed(
            "\n  ".join(["not all is applied", *found.blocked]), code="blocked"
        )
    if check and (shown or found.blocked):
        raise CommandFailed("the cluster differs from the files", code="differs")


def _refuse_doubtful_removals(wanted: FileSettings, changes: list[Change]) -> None:
    removed = {
        one.name
        for one in changes
        if one.after is None
        or (isinstance(one, PolicyChange) and one.name not in wanted.policies)
    }
    if wanted.empty and removed:
        raise WrongSetting(
            "nothing was changed: there are no settings in"
            f" {listed(sorted(wanted.empty), MAX_NAMED)}, and --prune would remove"
            f" those of {listed(sorted(removed), MAX_NAMED)}"
        ).with_hint("fetch, fill or delete what is empty; `keys: {}` in a file will do")


def _read_back(
    urls: list[str], wanted: FileSettings, pruned: Patterns, found: Difference
) -> None:
    """After writing, fail if the cluster's settings still differ from the files.

    Each write is conditional only on its own setting, so another client may have
    changed other settings meanwhile.
    """
    # Include the policies that --prune has removed, with the default policy as their
    # wanted value. The cluster keeps a record of the default route that `apply` last
    # applied to each service. Comparing these policies makes us update their records,
    # too.
    changed = {
        one.name: DEFAULT for one in found.changes if isinstance(one, PolicyChange)
    }
    wanted = replace(wanted, policies=changed | wanted.policies)
    try:
        left = compare(wanted, cluster.read(urls, wanted, pruned), pruned)
    except CommandFailed as error:
        raise error.with_hint("all changes were made; run it again to check") from None
    found.unrecorded = left.unrecorded
    # ``found.blocked`` is not empty if a setting could not be applied. In that case,
    # ignore all remaining differences in policies. A policy that we did not write is
    # expected to differ from its file, and the command fails anyway.
    if found.blocked:
        left.changes = [c for c in left.changes if not isinstance(c, PolicyChange)]
    else:
        found.blocked += left.blocked
    if shown := [_shown(one, show_values=False) for one in left.changes]:
        names = listed([f"{one.kind} {one.name}" for one in shown], MAX_NAMED)
        raise CommandFailed(
            f"all changes were made, but then the cluster differed in {names}",
            code="differs",
        ).with_hint("another client has written meanwhile; run the command again")


def _record_applied(urls: list[str], access: Access, found: Difference) -> None:
    """Store in the cluster the default route that each policy file has.

    The default route is the route without a match, and holds the traffic shares of the
    versions. A canary release replaces that route. During a release, later runs of
    `apply` compare the file with this record, to see whether someone has edited the
    file's shares.
    """
    try:
        for name, (route, etag) in found.unrecorded.items():
            if not _lacking_to_record(access, [name]):
                cluster.record_applied(urls, name, route, etag)
    except CommandFailed as error:
        hint = "all changes were made, but not recorded as applied; run it again"
        raise error.with_hint(hint) from None


def _put_back_keys(
    urls: list[str], changes: list[Change], shown: list[_Shown], error: CommandFailed
) -> None:
    """Restore the keys that --prune has deleted, after a write conflict.

    The client that we conflicted with may be another run of `apply`, whose files
    contain these keys. That run may already have reported success, so its keys must not
    stay deleted.
    """
    removed = [
        (change.before, one)
        for change, one in zip(changes, shown, strict=True)
        if isinstance(change, KeyChange) and change.after is None and one.done
    ]
    if not removed:
        return
    try:
        cluster.put_back(urls, [key for key, _ in removed])
        done, text = False, "the pruned keys were put back"
    except CommandFailed as failure:
        done, text = None, f"not all pruned keys were put back: {failure.message}"
    for _, one in removed:
        one.done = done
    if stay := [f"{one.action} {one.kind} {one.name}" for one in shown if one.done]:
        text += f"; these changes stay: {listed(stay, MAX_NAMED)}"
    hint = f"{error.problem['hint']}; {text}"
    raise CommandFailed(f"{error.message}; {text}", error.problem, hint=hint) from None


def _lacking(access: Access, **needed: Iterable[str]) -> list[str]:
    lacking = []
    for permission, names in needed.items():
        if left := sorted(
            n for n in names if not matches(getattr(access, permission), n)
        ):
            lacking.append(
                f"the token needs `{permission}` for {listed(left, MAX_NAMED)}"
            )
    return lacking


def _lacking_to_write(access: Access, changes: list[Change]) -> list[str]:
    keys, expected, routed = (
        [one.name for one in changes if isinstance(one, kind)]
        for kind in (KeyChange, ExpectationChange, PolicyChange)
    )
    if (expected or routed) and not (access.tokens or access.admin):
        return ["run the command on a replica's machine, as the cluster has no tokens"]
    return _lacking(access, write_keys=keys, register=expected, policy=routed)


def _lacking_to_record(access: Access, names: Iterable[str]) -> list[str]:
    unchanged = StoredPolicy()
    return _lacking_to_write(
        access, [PolicyChange(n, unchanged, unchanged) for n in names]
    )


def _fail_if_lacking(lacking: list[str]) -> None:
    if lacking:
        detail = "\n  ".join(["nothing was changed", *lacking])
        raise CommandFailed(detail, code=NotPermitted.code)


def _is_safe(urls: list[str], change: Change, found: Difference) -> bool:
    """False if the change would make calls fail or fail over.

    For example, a new route may point to a version that has been stopped.
    """
    if not isinstance(change, PolicyChange):
        return True
    name, before, after = change.name, change.before.policy, change.after.policy
    if not (after.routes or after.failover or before.failover):
        return True
    preview = cluster.preview(urls, name, after)
    found.notes += (f"{name}: {text}" for text in preview.warnings)
    new = preview.routes[-1]
    if not (new.fails or new.failover):
        return True
    old = cluster.preview(urls, name, before).routes[-1]
    # With the new policy, calls would fail or fail over. We normally accept that if
    # they already do so with the old policy. But if the service is having an outage,
    # the preview cannot show whether a new default route would prolong it. So treat a
    # change of the default route as unsafe in that case.
    is_doubtful = default_route(after) not in (None, default_route(before)) and (
        is_known(urls, name) or callers_of(urls, name).outage
    )
    if (old.fails or (old.failover and new.failover)) and not is_doubtful:
        return True
    fate = "find no instance" if new.fails else f"fail over to {new.failover}"
    found.blocked.append(
        f"the policy of {name} stays as it is, because its calls would {fate};"
        f" `registry policy {name} set` does not check that"
    )
    return False


def _unknown_names(urls: list[str], changes: list[Change]) -> Iterator[str]:
    for name in sorted({one.name for one in changes if not isinstance(one, KeyChange)}):
        if (state := state_of(urls, name)) is None:
            return
        if state.health == "unknown":
            yield unknown_name(urls, name)


def _shown(change: Change, *, show_values: bool) -> _Shown:
    match change:
        case KeyChange(_, key, value):
            kind, was, stays = "key", key.index > 0, value is not None
            details = _value_lines(key.value, value or b"") if show_values else []
        case ExpectationChange(_, old, new):
            kind, was, stays = "expect", old is not None, new is not None
            details = [" -> ".join(str(n) for n in (old, new) if n is not None)]
        case PolicyChange(_, before, after):
            kind, was, stays = "policy", before.own != DEFAULT, after.own != DEFAULT
            details = wording.changes(before.own, after.own)
    action = "add" if not was else "change" if stays else "remove"
    return _Shown(action, kind, change.name, details)


def _value_lines(before: bytes, after: bytes) -> list[str]:
    old, new = (str(written(one)).split("\n") if one else [] for one in (before, after))
    if len(old) + len(new) > MAX_DIFF_LINES:
        return [f"-{line}" for line in old] + [f"+{line}" for line in new]
    lines = list(unified_diff(old, new, lineterm=""))[3:]
    return ["..." if line.startswith("@@") else line for line in lines]


def _show(shown: list[_Shown], found: Difference) -> None:
    for one in shown:
        sign, colour = _SIGNS[one.action]
        say(f"{sign} {one.kind} {one.name}", colour=colour, wrap=False)
        say(*(f"    {line}" for line in one.details), wrap=one.kind != "key")
    say(*(f"! {text}" for text in found.blocked))
    note(*(f"registry: {text}" for text in found.notes))


def _counted(shown: list[_Shown]) -> str:
    return f"{len(shown)} change{'s' * (len(shown) != 1)}"


def _write(urls: list[str], changes: list[Change], shown: list[_Shown]) -> None:
    """Write the changes, and mark each as done. An error says how many are done."""
    done = 0
    sent: list[_Shown] = []
    # Treat SIGTERM like Ctrl-C, because CI pipelines use SIGTERM to cancel their jobs.
    handler = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        for step in cluster.steps(changes):
            sent = shown[done : done + len(step)]
            cluster.write(urls, step)
            for one in sent:
                one.done = True
            done, sent = done + len(step), []
    except (CommandFailed, KeyboardInterrupt) as stop:
        error = (
            stop if isinstance(stop, CommandFailed) else CommandFailed("interrupted")
        )
        text = f"{done} of {_counted(shown)} made"
        if done:
            text += f", up to {shown[done - 1].kind} {shown[done - 1].name}"
        if sent and isinstance(stop, Unavailable | KeyboardInterrupt):
            text += f", and perhaps the next {len(sent)}"
            for one in sent:
                one.done = None
        rest = "; a second run makes the rest" if done else ""
        raise error.with_hint(text + rest) from None
    finally:
        signal.signal(signal.SIGTERM, handler)
