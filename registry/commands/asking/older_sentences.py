"""Derives the status codes of `GET /cluster` from the texts of older replicas.

Releases up to 0.4.0 send only text. The phrases below come from those releases, so they
never change. Only the codes that `registry doctor` needs are derived.
"""

import re

from registry.wire.cluster import Cluster, Member, TroubleCode, WaitingCode

# Maps the beginning of a replica's ``waiting_for`` text to its ``waiting_code``. If
# several phrases match, the first one wins.
_WAITING = {
    "all members, to found the cluster": WaitingCode.FOUNDING,
    "more members of its cluster": WaitingCode.MORE_MEMBERS,
    "a leader of members that still hold the log": WaitingCode.LEADER_WITH_LOG,
    "a leader": WaitingCode.LEADER,
}
_CERTIFICATES = {
    "we do not trust its certificate": TroubleCode.THEIR_CERTIFICATE,
    "it refuses our certificate": TroubleCode.OUR_CERTIFICATE,
}


def add_codes(status: Cluster) -> None:
    """Add the machine-readable codes that an older replica's status lacks.

    These are ``waiting_code`` and each member's ``trouble_codes``. They are derived
    from the texts ``waiting_for`` and ``trouble``.
    """
    codes = (c for start, c in _WAITING.items() if status.waiting_for.startswith(start))
    status.waiting_code = status.waiting_code or next(codes, "")
    for member in status.members:
        if member.trouble and not member.trouble_codes:
            _add_trouble_codes(member)


def _add_trouble_codes(member: Member) -> None:
    text, codes = member.trouble, member.trouble_codes
    if hello := re.search(r"hello_refused: (?:by the other side: )?(\w*)", text):
        codes += TroubleCode.HELLO_REFUSED, hello[1]
    for phrase, code in _CERTIFICATES.items():
        if phrase in text:
            why = text.partition(phrase)[2].removeprefix(": ").partition("; ")[0]
            member.certificate_problem = why
            codes.append(code)
            if why.startswith("it has expired"):
                codes.append(TroubleCode.CERTIFICATE_EXPIRED)
            return
    # Look for the words "key" and "certificate" only after the "HOST:PORT: " that
    # usually starts the text. Otherwise a host such as hockey:8101 would match "key". A
    # text about a test connection has no address at its start.
    if re.search("key|certificate", text.split(": ", 1)[-1]):
        codes.append(TroubleCode.NOT_AUTHENTICATED)
