"""The sentences of released replicas give the codes that today's replicas send."""

import pytest

from cluster.status import Trouble, TroubleCode, WaitingCode
from cluster.transport.reasons import HandshakeFailed, Reason
from cluster.transport.verdicts import (
    EXPIRED,
    SILENTLY_REFUSED,
    combined,
    explained,
    refused_certificate,
)
from registry.wire import cluster as wire
from tests.support.fakes.cluster_documents import members, status


def failed(reason: Reason, detail: str = "", **more) -> Trouble:
    return explained(HandshakeFailed(reason, detail, **more))


NO_KEY = failed(Reason.ALERT, alert=Reason.UNKNOWN_KEY)
OUTDATED = refused_certificate(EXPIRED, is_ours=False)
RELEASED = {
    "it does not know our key": NO_KEY,
    "one of us uses a key or TLS and the other does not": failed(Reason.OTHER_SECURITY),
    "it accepts connections but does not answer": failed(Reason.LATE),
    "hello_refused: other_cluster": failed(Reason.HELLO_REFUSED, "other_cluster"),
    "hello_refused: by the other side: left": failed(
        Reason.HELLO_REFUSED, "by the other side: left", peer_refusal="left"
    ),
    "it refuses our certificate: it is for another node id": failed(
        Reason.ALERT, alert=Reason.WRONG_CERTIFICATE
    ),
    "we do not trust its certificate: it is for x": failed(
        Reason.WRONG_CERTIFICATE, "it is for x"
    ),
    "it refuses our certificate: the log there says why; we do not trust its"
    " certificate: it has expired, or a clock is wrong": combined(
        [SILENTLY_REFUSED, OUTDATED]
    ),
}


@pytest.mark.parametrize(("sentence", "today"), RELEASED.items())
def test_trouble_gets_the_codes_of_today(sentence: str, today: Trouble) -> None:
    _, b, _ = status("a", **members(b={"trouble": f"hockey:1: {sentence}"})).members
    underived = {*Reason} - {Reason.HELLO_REFUSED}

    assert b.trouble_codes == [code for code in today.codes if code not in underived]
    assert b.certificate_problem == today.certificate_problem
    # Released doctors still search today's sentences.
    assert today.text == sentence


@pytest.mark.parametrize(
    ("sentence", "code"),
    [
        ("", ""),
        ("the leader's log", ""),
        ("a leader; out of reach: b", "leader"),
        ("all members, to found the cluster", "founding"),
        ("more members of its cluster (this disk was empty)", "more_members"),
        (
            "a leader of members that still hold the log (this disk was empty)",
            "leader_with_log",
        ),
    ],
)
def test_waiting_gets_its_code(sentence: str, code: str) -> None:
    assert status("a", waiting_for=sentence).waiting_code == code


def test_sentences_that_come_with_codes_are_not_searched() -> None:
    b = {"trouble": "hello_refused: other_cluster", "trouble_codes": ["newer"]}
    told = status("a", waiting_for="a leader", waiting_code="newer", **members(b=b))

    assert (told.waiting_code, told.members[1].trouble_codes) == ("newer", ["newer"])


def test_commands_spell_the_codes_as_the_cluster_does() -> None:
    assert all(code == WaitingCode[code.name] for code in wire.WaitingCode)
    assert all(code == TroubleCode[code.name] for code in wire.TroubleCode)
