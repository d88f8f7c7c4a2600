"""Maps the exception of a call to the outcome that is reported to the registry.

This works with every HTTP library without importing it, by comparing the names of the
exception classes.
"""

from traceback import walk_tb

# The instance has answered. The status may still make the call a failure.
SUCCESS = "success"
CANCELLED = "cancelled"
# The instance responded with an HTTP status that the policy says to ignore. This
# outcome appears only in reports that cover a batch of calls, and not in the report of
# a single call.
IGNORED = "ignored"
# Two outcomes for a call that the caller stopped waiting for. HUNG means that the
# client's breaker decided that the call was hanging; see ``selection.hung_calls``.
# Otherwise the outcome is GIVEN_UP. Both appear only in reports that cover a batch of
# calls.
HUNG, GIVEN_UP = "hung", "given_up"
# The call timed out, and had waited far longer than successful calls take. So the
# client concludes that the call was hanging, and was not a long poll (a request that is
# meant to wait).
HUNG_TIMEOUT = "hung_timeout"
# Three outcomes for a call that is still waiting for its response. Such a call is
# *overdue* once it has waited longer than a threshold that the registry sets for the
# service.
#
# - OVERDUE: the call has just become overdue.
# - WAITING: the call is overdue, and an earlier report has already said so.
# - UNJUDGED: the client does not know the service's threshold yet.
OVERDUE, WAITING, UNJUDGED = "overdue", "waiting", "unjudged"
# No connection was made, so the instance has not received the request.
NOT_CONNECTED = "connect_error"
# The connection broke, so the instance may have received the request.
RESET = "reset"
_BY_NAME = {
    # Some of these classes inherit from a general timeout class, but they count as
    # failed connections, because the instance has not received the request.
    "ConnectTimeout": NOT_CONNECTED,
    "ConnectTimeoutError": NOT_CONNECTED,
    "ConnectionTimeoutError": NOT_CONNECTED,
    "ConnectError": NOT_CONNECTED,
    "ClientConnectorError": NOT_CONNECTED,
    "ConnectionRefusedError": NOT_CONNECTED,
    "NewConnectionError": NOT_CONNECTED,
    "ServerFingerprintMismatch": NOT_CONNECTED,
    "gaierror": NOT_CONNECTED,
    "URLError": NOT_CONNECTED,  # urllib raises URLError for every connection error.
    "SSLError": NOT_CONNECTED,
    # Problems on the caller's side: its connection pool is full, its proxy does not
    # work, or its request is invalid.
    "PoolTimeout": CANCELLED,
    "ClientProxyConnectionError": CANCELLED,
    "ProxyError": CANCELLED,
    "InvalidURL": CANCELLED,
    "NonHttpUrlClientError": CANCELLED,
    "LocalProtocolError": CANCELLED,
    "UnsupportedProtocol": CANCELLED,
    "ServerTimeoutError": "timeout",
    "TimeoutError": "timeout",
    "TimeoutException": "timeout",
    "Timeout": "timeout",
    "ConnectionResetError": RESET,
    "ClientConnectionError": RESET,
    "RemoteProtocolError": RESET,
    "ReadError": RESET,
    "WriteError": RESET,
    "ChunkedEncodingError": RESET,
    "IncompleteRead": RESET,
    "ConnectionError": RESET,
    "ClientError": "error",
    "HTTPError": "error",
}
# The exceptions by which asyncio, anyio, trio and gevent cancel a call.
_CANCELLATIONS = ("CancelledError", "Cancelled", "GreenletExit")
# The functions in which httpx, aiohttp and urllib3 wait for a free connection.
_POOL_WAITS = ("wait_for_connection", "_wait_for_available_connection", "_get_conn")


def outcome_of(error: BaseException | None) -> str:
    """Return the outcome of a call by its exception.

    >>> outcome_of(None), outcome_of(ConnectionRefusedError())
    ('success', 'connect_error')

    An exception of the caller's own code says nothing about the instance:

    >>> outcome_of(KeyError("total"))
    'cancelled'
    """
    if error is None or status_in(error):
        return SUCCESS
    # An exception of exactly the class OSError is a network error, such as "no route to
    # host". File errors are raised as subclasses of OSError.
    if type(error) is OSError:
        return NOT_CONNECTED
    names = [kind.__name__ for kind in type(_of_last_try(error)).__mro__]
    return next((_BY_NAME[name] for name in names if name in _BY_NAME), CANCELLED)


def _of_last_try(error: BaseException) -> BaseException:
    """Return the cause of urllib3's MaxRetryError, even if requests wraps it."""
    for one in (error, *error.args):
        reason = getattr(one, "reason", None)
        if type(one).__name__ == "MaxRetryError" and isinstance(reason, Exception):
            return reason
    return error


def ends_a_wait(error: BaseException) -> bool:
    """True if ``error`` cancelled a call that was waiting for its instance.

    False if the call was still waiting for a free connection of the caller's own pool.
    """
    if type(error).__name__ not in _CANCELLATIONS:
        return False
    frames = walk_tb(error.__traceback__)
    return not any(frame.f_code.co_name in _POOL_WAITS for frame, _ in frames)


def status_in(error: BaseException) -> int:
    """Return the HTTP status in an exception; 0 if it has none."""
    response = getattr(error, "response", None)
    for value in (getattr(error, "status", None), getattr(response, "status_code", 0)):
        if isinstance(value, int) and 100 <= value < 600:
            return value
    return 0
