"""The reasons to refuse or end a connection.

The set is fixed, because metrics use the reasons as labels.
"""

from enum import StrEnum


class Reason(StrEnum):
    """The label of each reason, for metrics and logs."""

    # Too many connections have not finished their handshake.
    FULL = "unauthenticated_full"
    # The first bytes are not the start of our handshake protocol.
    GARBAGE = "garbage"
    OTHER_VERSION = "other_version"
    # One side uses Raft keys or TLS, and the other does not.
    OTHER_SECURITY = "other_security"
    # The other side has the same node id as we do. Either another process uses our id,
    # or we have dialled ourselves because a peer's address leads to this replica.
    OWN_ID = "own_id"
    # The peer wanted to reach another node: its peer list has a wrong address.
    OTHER_NODE = "other_node"
    # The other side's node id is not in our peer list.
    UNKNOWN_NODE = "unknown_node"
    UNKNOWN_KEY = "unknown_key"
    # The certificate is valid, but for another node id.
    WRONG_CERTIFICATE = "wrong_certificate"
    TLS_FAILED = "tls_failed"
    # A frame failed authentication: wrong key, or altered, replayed or reflected bytes.
    FORGED = "forged"
    LATE = "handshake_late"
    # The other side closed before the handshake was over.
    ENDED = "handshake_ended"
    # One side refused the other's hello.
    HELLO_REFUSED = "hello_refused"
    # The other side closed the connection, and gave its reason in an unauthenticated
    # message.
    ALERT = "peer_alert"
    TOO_LONG = "frame_too_long"
    # The content of a frame is invalid.
    BAD_FRAME = "bad_frame"
    # The connection ended within a frame.
    TRUNCATED = "truncated"
    # A peer sent frames on our outgoing connection, where only we may send.
    UNEXPECTED = "unexpected_bytes"
    # Nothing has arrived from the peer within the silence timeout.
    SILENT = "silent"
    # For too long, the kernel has not accepted any of our outgoing bytes.
    STUCK = "stuck"
    # The peer reads more slowly than we send.
    BUFFER_FULL = "buffer_full"


class HandshakeFailed(Exception):
    """The handshake has failed.

    ``farewell`` is a last message to the other side before closing. ``peer_refusal`` is
    set if an authenticated peer refused our hello. ``alert`` is the reason that the
    other side has sent.
    """

    def __init__(
        self,
        reason: Reason,
        detail: str = "",
        *,
        farewell: bytes = b"",
        peer_refusal: str | None = None,
        alert: Reason | None = None,
    ) -> None:
        super().__init__(f"{reason}: {detail}" if detail else str(reason))
        self.reason = reason
        self.alert = alert
        self.detail = detail
        self.farewell = farewell
        self.peer_refusal = peer_refusal
