"""Tells a crash from an orderly end. Pure. These are docker's events:

    a crash                         die; before it "oom" if memory ran out
    stop, restart, compose down     kill (the stop signal), perhaps kill 9, die, stop
    docker kill                     kill 9, die
    docker rm -f                    kill 9, die, destroy

The inspection after "die" tells the last two apart, without a wait for "destroy".
"""

from dataclasses import dataclass, field

from registry.copying.sync.docker.engine import Container, Event

# The numbers of Linux, whatever system the sync runs on.
INT, KILL, TERM = "2", "9", "15"
_SIGNALS = {
    "HUP": "1", "INT": INT, "QUIT": "3", "ABRT": "6", "KILL": KILL, "USR1": "10",
    "USR2": "12", "TERM": TERM, "WINCH": "28", "PWR": "30", "RTMIN+3": "37",
    "RTMIN+4": "38",
}  # fmt: skip


@dataclass(slots=True)
class Run:
    """What has happened to a container since its last start."""

    last_event_ns: int = 0
    stop_signal: str = TERM
    # When each signal was last sent.
    signals: dict[str, float] = field(default_factory=dict)
    actions: set[str] = field(default_factory=set)
    exit_code: str = "0"
    # None until it is inspected after its end.
    is_removed: bool | None = None

    def after(self, event: Event) -> "Run":
        """Note an event, and return the present run. Events may be repeated."""
        details = event.actor.attributes or {}
        if event.action == "start" and event.time_ns > self.last_event_ns:
            return Run(event.time_ns, self.stop_signal)
        if event.time_ns >= self.last_event_ns:
            self.last_event_ns = event.time_ns
            self.actions.add(event.action)
            if event.action == "kill":
                self.signals[details.get("signal", "")] = event.time_ns / 1e9
            elif event.action == "die":
                self.exit_code = details.get("exitCode", "0")
        return self

    def inspected(self, found: Container | None) -> None:
        """Note the answer to an inspection."""
        if found is None:
            self.is_removed = True
            return
        name = str(found.config.stop_signal).upper().removeprefix("SIG") or "TERM"
        self.stop_signal = _SIGNALS.get(name, name)
        if "die" in self.actions:
            is_going = found.state.status in ("removing", "dead")
            self.is_removed = is_going or found.host_config.auto_remove

    @property
    def is_undecided(self) -> bool:
        """True while this may be either `docker kill` or `docker rm -f`."""
        return KILL in self.signals and self.is_removed is None and not self._is_stopped

    @property
    def crash(self) -> str:
        """How it has crashed; empty if it runs, or has ended in order."""
        if self.exit_code == "0" or self._is_stopped:
            return ""
        if KILL in self.signals:
            return "docker kill" if self.is_removed is False else ""
        return f"exit code {self.exit_code}" + ", out of memory" * (
            "oom" in self.actions
        )

    @property
    def _is_stopped(self) -> bool:
        # Ctrl-C in `docker run` sends INT.
        asked = self.signals.keys() & {self.stop_signal, TERM, INT}
        return bool(asked) or "stop" in self.actions
