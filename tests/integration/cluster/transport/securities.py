"""The three ways to protect links, ready for the replicas of a test."""

from collections.abc import Mapping
from pathlib import Path

from bench.launchers.certificates import Authority
from cluster.transport.keys import SharedKey
from cluster.transport.settings import NoSecurity, Security, SharedKeys

ONE, TWO = SharedKey(b"1" * 32), SharedKey(b"2" * 32)
MODES = ("none", "shared key", "tls")


def securities(mode: str, folder: Path, ids: str = "abc") -> Mapping[str, Security]:
    """Return what each replica proves itself with."""
    if mode == "none":
        return dict.fromkeys(ids, NoSecurity())
    if mode == "shared key":
        return dict.fromkeys(ids, SharedKeys((ONE,)))
    authority = Authority(folder)
    return {one: authority.issue(one, dns=(one, f"{one}.example")) for one in ids}
