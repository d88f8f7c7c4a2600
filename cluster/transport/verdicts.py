"""Why a certificate is refused, in words: from OpenSSL's codes and from TLS alerts.

The side that refuses knows the exact reason, the other side gets a coarser alert.
"""

import ssl

from cluster.transport.reasons import Reason

# The side that refuses a certificate shows the first text, and the other side shows
# the second. `registry doctor` looks for both.
THEIRS_REFUSED = "we do not trust its certificate"
OURS_REFUSED = "it refuses our certificate"
KEY_REFUSED = "it does not know our key"
# An older version refuses a certificate without an alert.
SILENTLY_REFUSED = f"{OURS_REFUSED}: the log there says why"

# `registry doctor` looks for the first words of this text.
EXPIRED = "it has expired, or a clock is wrong"
NOT_YET_VALID = "it is not valid yet, or a clock is wrong"
UNKNOWN_AUTHORITY = (
    "its authority is not in the CA file there, or an intermediate certificate is"
    " missing"
)
OTHER_AUTHORITY = "its authority has the name of one in the CA file, but another key"
WRONG_NAME = "it is for another node id"
WRONG_PURPOSE = "its extended key usage must allow both server and client"

# By X509_V_ERR_…, from OpenSSL's x509_vfy.h.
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
    # OpenSSL sends it for a certificate that is not valid yet, too.
    "BAD_CERTIFICATE": NOT_YET_VALID,
}


def verdict_in(failure: str) -> str:
    """Return what a failed handshake says of a certificate or key; empty if nothing.

    ``failure`` is a `HandshakeFailed` as text. It begins with our reason, and contains
    the peer's reason if the peer has sent one.
    """
    if failure.startswith(Reason.WRONG_CERTIFICATE):
        return f"{THEIRS_REFUSED}: {failure.partition(': ')[2]}"
    if Reason.WRONG_CERTIFICATE in failure:
        return f"{OURS_REFUSED}: {WRONG_NAME}"
    return KEY_REFUSED if Reason.UNKNOWN_KEY in failure else ""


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
