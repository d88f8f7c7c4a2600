"""Lets a peer know why its certificate is refused.

OpenSSL creates a TLS alert with the reason. But when the handshake fails, asyncio and
uvloop close the connection without sending that alert. So the peer could not tell a
refused certificate from a broken network.
"""

import ssl
from contextvars import ContextVar
from dataclasses import dataclass


@dataclass(slots=True)
class Outcome:
    """Holds the error, if any, of the TLS handshake on one incoming connection."""

    error: ssl.SSLError | None = None


# The task that accepts a connection sets this variable. The event loop copies the
# task's context into the callbacks of that connection, so `AlertingObject` can store
# the handshake's error where the task finds it.
outcome: ContextVar[Outcome | None] = ContextVar("outcome", default=None)


class AlertingObject(ssl.SSLObject):
    """Delays the error of a failed handshake, so that the TLS alert is sent first.

    The first failure is reported as SSLWantReadError. The event loop then sends the
    buffered alert, and the other side closes. If the other side sends more instead, the
    real error is raised.
    """

    _failure: ssl.SSLError | None = None

    def do_handshake(self) -> None:
        """See ssl.SSLObject."""
        if self._failure is not None:
            raise self._failure
        try:
            super().do_handshake()
        except ssl.SSLWantReadError, ssl.SSLWantWriteError:
            raise
        except ssl.SSLError as error:
            self._failure = error
            if (found := outcome.get()) is not None:
                found.error = error
            raise ssl.SSLWantReadError from None
