"""Validates key names. Both the replicas and the command line use these rules."""

import posixpath

from registry.state.keys.limits import MAX_KEY_BYTES


def key_mistake(key: str, *, must_be_clean: bool = True) -> str:
    """Return the rule that a key or prefix breaks, or ''. A prefix may be empty."""
    if key.startswith("/"):
        return "it must not begin with a slash"
    if len(key.encode()) > MAX_KEY_BYTES:
        return f"it may have {MAX_KEY_BYTES} bytes"
    if must_be_clean and cleaned(key) != key:
        return "it must not have // in it, or . or .. as a part"
    return ""


def cleaned(key: str) -> str:
    """Remove ``//``, ``.`` and ``..`` from a key, as Consul's HTTP router does.

    >>> cleaned("/a//b/../c/"), cleaned("/"), cleaned("a/.lock")
    ('a/c/', '', 'a/.lock')
    """
    path = "/" + key
    if "//" not in path and "/." not in path:
        return key
    clean = posixpath.normpath(path).lstrip("/")
    return clean + "/" if clean and key.endswith("/") else clean
