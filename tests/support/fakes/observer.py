"""An observer that ignores all events."""


class IgnoringObserver:
    def observe_proposal(self, result: str, latency_s: float) -> None:
        pass
