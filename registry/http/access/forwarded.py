"""The headers which say that the peer of a connection is not the client itself."""

from registry.model import PROBE_HEADER

# A proxy or a health check adds these headers. A proxy may run on this machine while
# its clients do not.
FORWARDED = (
    "Forwarded",
    "Via",
    "X-Forwarded-For",
    "X-Forwarded-Proto",
    "X-Real-IP",
    PROBE_HEADER,
)
