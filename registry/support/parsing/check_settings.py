"""Reads a health check from the options of a command or the labels of a container."""

CHECK_KINDS = ("http", "tcp", "grpc")
# The bounds of a check's interval and timeout.
INTERVAL_S = (0.1, 86_400.0)
TIMEOUT_S = (0.05, 300.0)


def check_of(
    prefix: str,
    kind: str | None,
    endpoint: str | None,
    interval_s: float | None,
    timeout_s: float | None,
) -> dict[str, object] | None:
    """Return a registration's field ``check``, or None if no setting needs it.

    ``endpoint`` is not part of the result: the caller sends it as ``health_endpoint``.
    Raises ValueError, whose message puts ``prefix`` before the name of each setting.
    """
    if endpoint and kind not in (None, "http"):
        raise ValueError(
            f"{prefix}health-endpoint is checked by http, but {prefix}check is {kind};"
            " leave out one of them"
        )
    given = {"kind": kind, "interval_seconds": interval_s, "timeout_seconds": timeout_s}
    check: dict[str, object] = {k: v for k, v in given.items() if v is not None}
    if check and not (kind or endpoint):
        raise ValueError(
            f"{prefix}{'timeout' if interval_s is None else 'interval'} needs a check:"
            f" add {prefix}check=tcp or {prefix}health-endpoint=PATH"
        )
    return check or None
