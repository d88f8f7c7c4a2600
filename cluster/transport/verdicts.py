"""Explains why a handshake has failed, as a message and as codes.

The side that refuses a certificate knows the exact reason from OpenSSL. The other side
gets a coarser TLS alert.
"""

import ssl
from collections.abc import Collection

from cluster.status import Trouble, TroubleCode
from cluster.transport.reasons import HandshakeFailed, Reason

# The side that refuses a certificate shows the first text, and the other side shows the
# second. Keep the wording: ``registry doctor`` of 0.4.0 and earlier searches for both
# texts, and for EXPIRED.
THEIRS_REFUSED = "we do not trust its certificate"
OURS_REFUSED = "it refuses our certificate"

EXPIRED = "it has expired, or a clock is wrong"
NOT_YET_VALID = "it is not valid yet, or a clock is wrong"
UNKNOWN_AUTHORITY = (
    "its authority is not in the CA file there, or an intermediate certificate is"
    " missing"
)
OTHER_AUTHORITY = "its authority has the name of one in the CA file, but another key"
WRONG_NAME = "it is for another node id"
WRONG_PURPOSE = "its extended key usage must allow both server and client"

# Maps OpenSSL's verification errors (X509_V_ERR_… in x509_vfy.h) to our texts.
_BY_CODE = {
    2: UNKNOWN_AUTHORITY,
    7: OTHER_AUTHORITY,
    9: NOT_YET_VALID,
    10: EXPIRED,
    18: UNKNOWN_AUTHORITY,
    19: UNKNOWN_AUTHORITY,
    20: UNKNOWN_AUTHORITY,
    21: UNKNOWN_AUTHORITY,
    26: WRONG_PURPOSE,
}
_BY_ALERT = {
    "CERTIFICATE_EXPIRED": EXPIRED,
    "UNKNOWN_CA": UNKNOWN_AUTHORITY,
    "DECRYPT_ERROR": OTHER_AUTHORITY,
    "UNSUPPORTED_CERTIFICATE": WRONG_PURPOSE,
    # A certificate that is not valid yet has no alert of its own. OpenSSL sends the
    # general alert "bad certificate" for it.
    "BAD_CERTIFICATE": NOT_YET_VALID,
}
_BY_REASON = {
    Reason.UNKNOWN_KEY: "it does not know our key",
    Reason.OTHER_SECURITY: "one of us uses a key or TLS and the other does not",
    Reason.OTHER_VERSION: "it speaks another version of the handshake",
    Reason.UNKNOWN_NODE: "it does not have us in its peer list",
    Reason.OTHER_NODE: "another node listens there",
    Reason.LATE: "it accepts connections but does not answer",
    Reason.ENDED: "it closed the connection during the handshake",
}


def refused_certificate(why: str, *, is_ours: bool) -> Trouble:
    """Say that the peer refuses our certificate, or that we refuse the peer's."""
    code = TroubleCode.OUR_CERTIFICATE if is_ours else TroubleCode.THEIR_CERTIFICATE
    codes = (code, TroubleCode.CERTIFICATE_EXPIRED) if why == EXPIRED else (code,)
    return Trouble(f"{OURS_REFUSED if is_ours else THEIRS_REFUSED}: {why}", codes, why)


# Used when a peer closes a TLS connection during the handshake without a TLS alert.
# That is how our older versions refuse a certificate.
SILENTLY_REFUSED = refused_certificate("the log there says why", is_ours=True)


def explained(failed: HandshakeFailed) -> Trouble:
    """Explain a failed handshake, using the peer's reason if it has sent a reason."""
    reason = failed.alert or failed.reason
    if reason is Reason.WRONG_CERTIFICATE:
        why = WRONG_NAME if failed.alert else failed.detail
        return refused_certificate(why, is_ours=failed.alert is not None)
    text = _BY_REASON.get(reason, str(failed))
    if reason is Reason.HELLO_REFUSED:
        return Trouble(text, (reason, failed.peer_refusal or failed.detail))
    if reason in (Reason.UNKNOWN_KEY, Reason.OTHER_SECURITY):
        return Trouble(text, (TroubleCode.NOT_AUTHENTICATED, reason))
    return Trouble(text, (reason,))


def combined(troubles: Collection[Trouble]) -> Trouble:
    """Merge the failures of several credentials for one connection into one.

    The result's ``text`` lists all failures, but its ``codes`` describe at most one
    refused certificate. If the peer has refused our certificate and we have also
    refused the peer's, the codes describe the peer's certificate. That is because we
    know the exact reason only for a refusal of our own.
    """
    refusals = [one for one in troubles if one.certificate_problem]
    refusals.sort(key=lambda one: TroubleCode.OUR_CERTIFICATE in one.codes)
    coded = refusals[:1] + [one for one in troubles if one not in refusals]
    return Trouble(
        text="; ".join(dict.fromkeys(one.text for one in troubles)),
        codes=tuple(dict.fromkeys(code for one in coded for code in one.codes)),
        certificate_problem=refusals[0].certificate_problem if refusals else "",
    )


def why_untrusted(error: ssl.SSLError) -> str:
    """Return why the other side's certificate is refused here."""
    if not isinstance(error, ssl.SSLCertVerificationError):
        return str(error.reason or error)
    known = _BY_CODE.get(error.verify_code)
    return known or error.verify_message


def why_refused(error: BaseException | None) -> str:
    """Return why the other side has refused our certificate; empty if it has not."""
    if not isinstance(error, ssl.SSLError) or "ALERT" not in (error.reason or ""):
        return ""
    reason = str(error.reason)
    known = (text for alert, text in _BY_ALERT.items() if alert in reason)
    return next(known, reason.replace("_", " ").lower())
