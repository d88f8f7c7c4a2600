"""Validates the patterns in a token's ``read_keys`` and ``write_keys``. No I/O.

A pattern is a key, or a key prefix followed by a star. Keys may contain any character,
also commas and quotes, so no text is ever split into several patterns.
"""

import re
from collections.abc import Iterator, Sequence

from registry.http.access.grants import EVERY, Permission
from registry.state.keys.limits import MAX_KEY_BYTES
from registry.support.names.prefix_patterns import matches_tree

_PLACEHOLDER = re.compile(r"\{(name|namespace)\}")
# Matches the key patterns that give each namespace keys of its own, such as
# `apps/{namespace}/*`. The first placeholder must be {namespace}, and it must be clear
# where the namespace ends. So before any `*` or further placeholder, the pattern must
# have a separator that no namespace can contain, such as `/`.
_CONFINED = re.compile(r"[^{]*\{namespace\}[a-z0-9-]*([^a-z0-9*{-].*)?", re.DOTALL)
# These characters have a special meaning in a pattern, so a pattern cannot match them
# literally.
_SPECIAL = re.compile(r"[*{]")
_SHOWN_CHARS = 100


def mistakes(
    permission: Permission, patterns: Sequence[str], *, has_placeholders: bool
) -> Iterator[str]:
    """Yield what is wrong with the patterns of one permission."""
    for pattern in patterns:
        if rule := _broken_rule(pattern, has_placeholders=has_placeholders):
            yield f"has {permission} = {pattern[:_SHOWN_CHARS]!r}: {rule}"


def _broken_rule(pattern: str, *, has_placeholders: bool) -> str:
    stem = pattern.removesuffix(EVERY)
    try:
        size_bytes = len(stem.encode())
    except UnicodeEncodeError:
        return "a key must be UTF-8"
    if size_bytes > MAX_KEY_BYTES:
        return f"a key has at most {MAX_KEY_BYTES} bytes"
    if not pattern:
        return f"use a key, the start of keys and {EVERY}, or {EVERY} for all"
    if pattern.startswith("/"):
        return "no key begins with a slash, so leave it out"
    if EVERY in stem:
        return (
            f"{EVERY} may stand only at the end, where it also covers slashes; give"
            " several patterns one by one"
        )
    if pattern.endswith("/"):
        return f"add {EVERY} at its end, for the keys in this folder"
    if has_placeholders and "{" in _PLACEHOLDER.sub("", pattern):
        return "the only placeholders are {name} and {namespace}"
    if not has_placeholders and _PLACEHOLDER.search(pattern):
        return "{name} and {namespace} are only for an entry with service_account"
    return ""


def unconfined(
    read: Sequence[str], write: Sequence[str]
) -> list[tuple[Permission, str]]:
    """Return the patterns that would expose one namespace's keys to another.

    A pattern may let all namespaces read common keys, such as ``config/application/*``.
    But those keys must not include any namespace's own keys. For example, an entry that
    has ``apps/{namespace}/*`` must not also let all namespaces read ``apps/*``.
    """
    folders = [p.partition("{")[0] for p in (*read, *write) if _CONFINED.fullmatch(p)]

    def is_common(pattern: str) -> bool:
        covers_own = any(matches_tree((pattern,), one) for one in ("", *folders))
        return not covers_own and not _PLACEHOLDER.search(pattern)

    given = [
        (Permission.READ_KEYS, pattern) for pattern in read if not is_common(pattern)
    ]
    given += [(Permission.WRITE_KEYS, pattern) for pattern in write]
    return [(permission, p) for permission, p in given if not _CONFINED.fullmatch(p)]


def covering(key: str, *, is_tree: bool = False) -> str:
    """Return the narrowest valid pattern for a key, or for all keys with this prefix.

    >>> covering("a/b"), covering("a/"), covering("a*b"), covering("a", is_tree=True)
    ('a/b', 'a/*', 'a*', 'a*')
    """
    stem = _SPECIAL.split(key, maxsplit=1)[0]
    return stem + EVERY if is_tree or stem != key or key.endswith("/") else key
