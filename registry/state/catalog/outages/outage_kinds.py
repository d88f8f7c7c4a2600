"""The kinds of outages. The CLI imports this file, so it must stay cheap to load."""

from enum import StrEnum


class ServiceState(StrEnum):
    """Whether a service lists instances, and if not, whether that is a problem.

    A service that lists no instance is DOWN if an instance has failed or callers keep
    asking for one, and IDLE otherwise. DISMISSED means that an operator has chosen to
    hide the outage. The catalog stores only these three states, and derives the others.
    """

    DOWN = "down"
    DISMISSED = "dismissed"
    IDLE = "idle"
    UP = "up"
    # As far as the catalog remembers, no service has had this name.
    UNKNOWN = "unknown"


class Reason(StrEnum):
    """Why a service is down."""

    ENDED = "ended"
    FAILING = "failing"
    MISSED = "missed"
