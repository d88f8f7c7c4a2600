"""The kinds of outages. The CLI imports this file, so it must stay cheap to load."""

from enum import StrEnum


class ServiceState(StrEnum):
    """How a service is doing. Only DOWN, DISMISSED and IDLE are stored."""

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
