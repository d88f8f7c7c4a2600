"""What is known about one try of a call, while it runs and at its end."""

import time

from registry.client.calling.outcomes import NOT_CONNECTED, SUCCESS
from registry.client.instance import Instance
from registry.selection.results import Meaning


class CallState:
    """Most calls keep most of these defaults."""

    # The routing key.
    key = ""
    outcome, status = "", 0
    answered_s = 0.0
    # True while the instance waits for more of the request.
    waits_for_caller = False
    # See ``stalled``.
    stalled_s, has_length = 0.0, False

    # These are set at its end.
    meaning: Meaning = "ignored"
    is_slow = False
    has_hung = False
    # True if its routing key is to blame for its failure.
    is_excused = False

    def __init__(self, instance: Instance) -> None:
        self.instance = instance
        self.began_s = time.monotonic()

    def answered(self, status: int) -> None:
        """Record the HTTP status of the answer. Reading the body is not timed."""
        self.outcome, self.status = SUCCESS, status
        self.answered_s = time.monotonic()

    def stalled(self, waited_s: float, *, has_length: bool) -> None:
        """Record that the caller gave up after waiting so long for more of the body.

        A body without a length may be a stream that has nothing to say.
        """
        self.stalled_s, self.has_length = waited_s, has_length

    @property
    def took_s(self) -> float:
        """How long the caller has waited for the answer."""
        return (self.answered_s or time.monotonic()) - self.began_s

    @property
    def is_reached(self) -> bool:
        """False if its connection has failed."""
        return self.outcome != NOT_CONNECTED
