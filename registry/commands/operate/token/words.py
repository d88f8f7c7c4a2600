"""Formats the cluster's tokens for people. Times are in UTC."""

from collections import Counter

from registry.commands.arguments.login_files import to_copy
from registry.commands.operate.token.permissions import CLEARED, as_word
from registry.commands.printing.output import note, print_table
from registry.support.wording.enumerations import listed
from registry.wire.tokens import Token, TokenList

_KNOWN_BY = ("certificate", "service_account", "subject", "group", "issuer")


def print_list(found: TokenList) -> None:
    """Print a row for each entry, and notes if the list may be incomplete."""
    counts = Counter((one.name, one.source) for one in found.tokens)
    rows = [
        (
            one.name,
            f"file:{','.join(one.only_at)}" if one.only_at else one.source,
            "expired" if one.expired else _day(one.expires_at or "never"),
            _last_use(one, found.counted_since),
            _permissions(one, with_id=counts[one.name, one.source] > 1),
        )
        for one in found.tokens
    ]
    print_table(("name", "source", "expires", "last use", "rights"), rows)
    if found.unanswered:
        note(f"No answer from {listed(found.unanswered)}: their files are not listed")
    if found.needs_review:
        note(
            "These tokens come from a restore, so removed ones may be back, and newer"
            f" ones are lost. Check them, then run {to_copy('token', 'review')}"
        )


def described(one: Token) -> str:
    """Return the permissions and the expiry of an entry."""
    return f"{_permissions(one)}; expires: {one.expires_at or 'never'}"


def _permissions(one: Token, *, with_id: bool = False) -> str:
    words = [f"id={one.id}"] if with_id else []
    for field in (*_KNOWN_BY, *CLEARED):
        value, label = getattr(one, field), field.replace("_", "-")
        # Show the permission `report` even if its list is empty. An empty list differs
        # from an omitted `report`, which defaults to the value of `discover`.
        if isinstance(value, tuple) and (value or field == "report"):
            words.append(f"{label}={', '.join(map(as_word, value)) or '(none)'}")
        elif value:
            words.append(label if value is True else f"{label}={value}")
    return " ".join([*words, "(replaced)"] if one.replaced_at else words) or "none"


def _last_use(one: Token, since: str | None) -> str:
    """Format a token's last use.

    ``since`` is the time from which every use of a token has been recorded.
    """
    if used := one.last_used_at:
        return f"{used[:13]}h" if since and used >= since else f"{_day(used)} or later"
    if since is None:
        return "unknown"
    is_counted = one.created_at and one.created_at >= since
    return "never" if is_counted else f"not since {_day(since)}"


def _day(time: str) -> str:
    return time.partition("T")[0]
