"""The answers about outages and callers."""

from typing import Literal

from msgspec import Struct

from registry.service_states.verdict import HealthState


class Dismissed(Struct):
    """A service whose problems were dismissed. `health` is its state afterwards.

    If it had no leader, it holds no more elections until an instance leads again. A
    service that lists instances may still have other problems.
    """

    service_name: str
    state: Literal["dismissed"]
    health: HealthState
