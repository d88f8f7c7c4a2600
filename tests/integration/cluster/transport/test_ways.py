"""A peer that does not take our best way to secure a connection is reached in another.

So replicas can move from the shared key to certificates one by one.
"""

from pathlib import Path

import pytest

from bench.launchers.certificates import Authority
from cluster.transport.settings import Security, SharedKeys, Tls, Way
from cluster.transport.tls import client_context
from tests.integration.cluster.transport.replicas import LIMITS, Replica, Run, until
from tests.integration.cluster.transport.securities import ONE, TWO

KEY = SharedKeys((ONE,))


def way(security: Security) -> Way:
    """Return a way for replica a to dial."""
    is_tls = isinstance(security, Tls)
    return Way(security, client_context(security, "a") if is_tls else None)


@pytest.mark.parametrize("peer_has", ["key", "certificate"])
def test_second_way_is_used_at_once_if_the_peer_does_not_take_the_first(
    run: Run, tmp_path: Path, peer_has: str
) -> None:
    ours, theirs = Authority(tmp_path, "ours"), Authority(tmp_path, "theirs")
    unknown = ours.issue("a", dns=("a",))
    known = theirs.issue("a2", dns=("a",))
    # It checks our certificate only after the handshake has succeeded on our side.
    unknown = Tls(unknown.cert_file, unknown.key_file, theirs.ca_file)
    accepted: Security = KEY if peer_has == "key" else known
    listening: Security = KEY if peer_has == "key" else theirs.issue("b", dns=("b",))

    async def scenario() -> None:
        b = Replica("b", {}, listening, LIMITS)
        await b.links.start(b)
        a = Replica("a", {"b": ("127.0.0.1", b.links.port)}, KEY, LIMITS)
        ways = (way(unknown), way(accepted))
        a.links._credentials.ways = lambda: ways  # type: ignore[method-assign]
        await a.links.start(a)
        await until(lambda: a.connected == {"b"})
        assert a.links._outgoing["b"].security is accepted
        assert a.problems == []
        assert a.links.stats().dials == 1
        await a.links.close()
        await b.links.close()

    run(scenario())


def test_trouble_names_the_reasons_of_all_ways(run: Run, tmp_path: Path) -> None:
    certificate = Authority(tmp_path).issue("a", dns=("a",))

    async def scenario() -> None:
        b = Replica("b", {}, SharedKeys((TWO,)), LIMITS)
        await b.links.start(b)
        a = Replica("a", {"b": ("127.0.0.1", b.links.port)}, KEY, LIMITS)
        ways = (way(certificate), way(KEY))
        a.links._credentials.ways = lambda: ways  # type: ignore[method-assign]
        await a.links.start(a)
        await until(lambda: bool(a.problems))
        peer, text = a.problems[0]
        assert peer == "b"
        assert text.startswith(f"127.0.0.1:{b.links.port}: ")
        assert text.endswith("; it does not know our key")
        assert a.links.problems()["b"].codes == ("not_authenticated", "unknown_key")
        await a.links.close()
        await b.links.close()

    run(scenario())
