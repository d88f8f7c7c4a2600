"""Reads and writes a cluster's settings. All functions can raise CommandFailed."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import groupby

import msgspec

from registry.client.asking.addresses import path_of
from registry.commands.asking import keys
from registry.commands.asking.replicas import ask, each_page
from registry.commands.change.canary.asking import MAX_TRIES, is_outdated
from registry.commands.change.settings.changes import (
    Change,
    ExpectationChange,
    KeyChange,
    PastPolicy,
    Patterns,
    PolicyChange,
    Stored,
    StoredPolicy,
)
from registry.commands.change.settings.files import FileSettings
from registry.commands.failures import CommandFailed
from registry.errors import NotFound, PolicyChanged
from registry.routing.policies.document import differing, full
from registry.routing.traffic.splits import without_split
from registry.state.catalog.policies.policy import DEFAULT, Policy
from registry.support.names.prefix_patterns import prefix_of
from registry.support.wording.enumerations import listed
from registry.sync.files.scan import MAX_NAMED
from registry.wire.cluster import Access
from registry.wire.policies import OwnPolicies, OwnPolicy, PolicyChanges, PolicyPreview
from registry.wire.states import Expectations


def access_at(urls: list[str]) -> Access:
    """Return the permissions of this command's token."""
    return ask(urls, "GET", "/access", has="admin").read(Access)


def read(urls: list[str], named: FileSettings, patterns: Patterns) -> Stored:
    """Read the settings that are named in the files or matched by the patterns.

    The reads are consistent. The result may also include other settings.
    """
    stored = Stored({}, {}, {}, {})
    if named.expectations or named.policies or patterns.services:
        stored.policies, stored.records_applied = _policies(urls)
        answer = ask(urls, "GET", "/expectations?consistent=true", has="expectations")
        for one in answer.read(Expectations).expectations:
            stored.expectations[one.service_name] = one.instances or 0
    for name, policy in named.policies.items():
        present = stored.policies.get(name, StoredPolicy())
        if present.release and not present.applied and policy != without_split(policy):
            stored.histories[name] = list(_history(urls, name))
    single = set(named.keys)
    for pattern in patterns.keys:
        if (prefix := prefix_of(pattern)) is None:
            single.add(pattern)
        else:
            stored.keys.update((key.key, key) for key in keys.read_tree(urls, prefix))
    stored.keys.update(keys.read_keys(urls, single - stored.keys.keys()))
    return stored


def _policies(
    urls: list[str], service: str | None = None
) -> tuple[dict[str, StoredPolicy], bool]:
    """Return the policies, and whether the cluster can record applied routes.

    An applied route is the default route that `registry apply` last took from a file.
    """
    try:
        answers = each_page(urls, "policies", service=service, consistent="true")
        pages = [answer.read(OwnPolicies) for answer in answers]
    except CommandFailed as error:
        if error.has_code(NotFound.code):
            detail = "this replica is too old to list policies; upgrade it"
            raise CommandFailed(detail, error.problem) from None
        raise
    found = {p.service_name: _parsed_policy(p) for page in pages for p in page.policies}
    return found, all(page.records_applied for page in pages)


def _history(urls: list[str], name: str) -> Iterator[PastPolicy]:
    path = path_of("services", name, "policy", "history", consistent="true")
    for one in ask(urls, "GET", path, has="changes").read(PolicyChanges).changes:
        routes = {"routes": (one.policy or {}).get("routes", [])}
        yield PastPolicy(msgspec.convert(routes, Policy), one.is_automatic)


def _parsed_policy(sent: OwnPolicy) -> StoredPolicy:
    with suppress(msgspec.ValidationError):
        policy = msgspec.convert(sent.policy, Policy)
        if differing(full(policy)) == sent.policy:
            is_known = sent.applied is not msgspec.UNSET
            applied = msgspec.convert(sent.applied, Policy) if is_known else None
            return StoredPolicy(policy, sent.etag, sent.release, applied)
    raise CommandFailed(
        f"this command is too old for the policy of {sent.service_name}; upgrade it"
    )


def preview(urls: list[str], name: str, policy: Policy) -> PolicyPreview:
    """Ask a replica to validate a policy, and to say where the calls would go."""
    path = path_of("services", name, "policy", "preview", consistent="true")
    return ask(urls, "POST", path, full(policy), has="routes").read(PolicyPreview)


def steps(changes: Sequence[Change]) -> Iterator[Sequence[Change]]:
    """Group the changes, in their order, so that each group is one request."""
    for _, group in groupby(changes, lambda one: (type(one), one.after is None)):
        alike = list(group)
        if of_keys := {one.name: one for one in alike if isinstance(one, KeyChange)}:
            for batch in keys.batches(map(_as_sent, of_keys.values())):
                yield [of_keys[one.key] for one in batch]
        else:
            yield from ([one] for one in alike)


def write(urls: list[str], step: Sequence[Change]) -> None:
    """Write one group of changes from ``steps``.

    Fails if another client has changed a setting in the group since we read it.
    """
    match step[0]:
        case PolicyChange(name, before, after):
            _write_policy(urls, name, before, after.own)
        case ExpectationChange(name, was, number):
            guard = "none" if was is None else str(was)
            path = path_of("services", name, "expectation", was=guard)
            body = None if number is None else {"instances": number}
            ask(urls, "PUT" if body else "DELETE", path, body, has="instances")
        case KeyChange(after=value):
            # Locking a key changes its index, so the write also fails for a key that
            # was locked after we read it.
            send = keys.delete_batch if value is None else keys.write_batch
            if not send(urls, [_as_sent(c) for c in step if isinstance(c, KeyChange)]):
                names = listed([one.name for one in step], MAX_NAMED)
                which = names if len(step) == 1 else f"one of the keys {names}"
                detail = f"{which} has changed since it was read"
                raise CommandFailed(detail, code="key_changed")


def record_applied(urls: list[str], name: str, route: Policy, etag: str) -> None:
    """Store in the cluster that a file's default route has been applied.

    The request fails if the service's policy no longer has the ETag ``etag``.
    """
    path = path_of("services", name, "policy", "applied")
    ask(urls, "PUT", path, differing(full(route)), has="applied", headers=_guard(etag))


def _guard(etag: str) -> dict[str, str]:
    return {"If-Match": etag} if etag else {"If-None-Match": "*"}


def put_back(urls: list[str], removed: list[keys.StoredKey]) -> None:
    """Restore deleted keys, except those that another client has created meanwhile."""
    for batch in keys.batches(replace(one, index=0) for one in removed):
        for _ in range(MAX_TRIES):
            present = keys.read_keys(urls, (one.key for one in batch))
            absent = [one for one in batch if one.key not in present]
            if not absent or keys.write_batch(urls, absent):
                break
        else:
            raise CommandFailed("another client keeps changing them")


def _as_sent(change: KeyChange) -> keys.StoredKey:
    return replace(change.before, value=change.after or b"")


def _write_policy(urls: list[str], name: str, seen: StoredPolicy, own: Policy) -> None:
    """Write a policy from a file, and keep the split of a canary release.

    The write is refused if the stored policy has changed since we read it. If the only
    change is to the release's split, retry with the new split. Otherwise raise
    CommandFailed.
    """
    present, path = seen, path_of("services", name, "policy")
    for _ in range(MAX_TRIES):
        after = present.replaced_by(own)
        if present.own != seen.own or after.own != own:
            break
        body = None if after.policy == DEFAULT else full(after.policy)
        try:
            ask(
                urls,
                "PUT" if body else "DELETE",
                path,
                body,
                has="position",
                headers=_guard(present.etag),
            )
            return
        except CommandFailed as error:
            if not is_outdated(error):
                raise
        present = _policies(urls, name)[0].get(name, StoredPolicy())
        if present.own == own:  # An earlier try worked, and its response was lost.
            return
    detail = f"the policy of {name} has changed since it was read"
    raise CommandFailed(detail, code=PolicyChanged.code)
