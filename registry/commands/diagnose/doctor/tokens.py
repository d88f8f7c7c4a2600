"""Checks the tokens that the cluster stores."""

from collections.abc import Iterator

from registry.commands.asking.all_replicas import ClusterState
from registry.limits.budgets.fair_share import WARNING_SHARE
from registry.support.wording.enumerations import listed
from registry.wire.advice import finding
from registry.wire.cluster import TokenUsage
from registry.wire.findings import Finding


def stored_tokens(state: ClusterState) -> Iterator[Finding]:
    """Report problems with the tokens that are stored in the cluster.

    There are three: restored tokens that nobody has reviewed, tokens in use that expire
    soon, and a token store that is nearly full.
    """
    if (usage := usage_of(state)) is None:
        return
    if usage.needs_review:
        at = usage.backup_saved_at
        origin = f"a backup of {at}" if at else "one surviving replica"
        text = f"the cluster was restored from {origin}: removed tokens may work again,"
        yield finding("tokens_restored", f"{text} and newer ones may be lost")
    if usage.expiring:
        names = ", ".join(
            f"{'the old secret of ' if one.replaced else ''}{one.name!r} at {one.at}"
            for one in usage.first_expiring
        )
        which = f"First: {names}" if names else "Only an administrator sees their names"
        text = f"tokens in use that expire soon, or have expired: {usage.expiring:,}"
        yield finding("tokens_expire", f"{text}. {which}")
    if usage.share_used >= WARNING_SHARE:
        text = f"the cluster's {usage.entries:,} tokens take {usage.share_used:.0%}"
        yield finding("tokens_nearly_full", f"{text} of the room for tokens")


def lacking_files(state: ClusterState) -> Iterator[Finding]:
    """Report replicas whose tokens file does not support the cluster's tokens.

    The tokens that are stored in the cluster need two things from a replica's tokens
    file. One is an entry with both `admin` and `backup`. The other is the issuer of
    each account that logs in.
    """
    usages = {s.node_id: s.token_store for s in state.statuses if s.token_store}
    if ids := [
        n for n, one in usages.items() if one.entries and not one.allowed_by_file
    ]:
        text = "the cluster has tokens, but there is no tokens file with both `admin`"
        yield finding("tokens_file_lacking", f"{listed(ids)}: {text} and `backup`")
    for node_id, usage in usages.items():
        if usage.missing_issuers:
            text = f"{node_id}: some accounts cannot log in, as the tokens file lacks"
            yield finding(
                "issuer_missing",
                f"{text} their issuer: {listed(usage.missing_issuers)}",
            )


def usage_of(state: ClusterState) -> TokenUsage | None:
    """Return the token store's usage, from the most up-to-date replica."""
    newest = max(state.all_statuses, key=lambda status: status.index, default=None)
    return (newest.token_store or None) if newest else None
