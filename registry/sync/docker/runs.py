"""Distinguishes a crash from an orderly stop. Does no I/O. Docker's events are:

    a crash                         die; before it "oom" if memory ran out
    stop, restart, compose down     kill (the stop signal), perhaps kill 9, die, stop
    docker kill                     kill 9, die
    docker rm -f                    kill 9, die, destroy

Inspecting the container after "die" tells the last two cases apart, without waiting for
"destroy".

Podman's events say less:

    a crash, stop, rm -f            die
    a crash with a restart policy   die, restart, start
    restart                         restart, die, start
    podman kill                     kill (without the signal), die

With Podman, inspecting the container after "die" shows whether a user has stopped the
container.
"""

from dataclasses import dataclass, field

from registry.sync.docker.answers import Container, Event

# Linux's signal numbers, whatever system the sync itself runs on.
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
    # Whether the container was removed. None until it is inspected after its end.
    is_removed: bool | None = None

    def after(self, event: Event) -> Run:
        """Record an event, and return the current run: a new one after a start.

        The same event may be passed more than once.
        """
        time_ns = event.time_ns or self.last_event_ns
        if event.action == "start" and time_ns > self.last_event_ns:
            return type(self)(time_ns, self.stop_signal)
        if time_ns >= self.last_event_ns:
            self.last_event_ns = time_ns
            self._note(event.action, event.actor.attributes)
        return self

    def _note(self, action: str, details: dict[str, str]) -> None:
        self.actions.add(action)
        if action == "kill":
            self.signals[details.get("signal", "")] = self.last_event_ns / 1e9
        elif action == "die":
            self.exit_code = details.get("exitCode") or self.exit_code

    def inspected(self, found: Container | None) -> None:
        """Record the result of an inspection."""
        if found is None:
            self.is_removed = True
            return
        name = str(found.config.stop_signal).upper().removeprefix("SIG") or "TERM"
        self.stop_signal = _SIGNALS.get(name, name)
        if self.has_ended:
            is_going = found.state.status in ("removing", "dead")
            self.is_removed = is_going or found.host_config.auto_remove

    @property
    def has_ended(self) -> bool:
        """True once the container's main process has exited."""
        return "die" in self.actions

    @property
    def is_undecided(self) -> bool:
        """True while we cannot tell `docker kill` from `docker rm -f`.

        Both send SIGKILL, but only `docker kill` counts as a crash. Inspecting the
        ended container tells them apart.
        """
        return KILL in self.signals and self.is_removed is None and not self._is_stopped

    @property
    def crash(self) -> str:
        """A description of the crash, or '' if the program runs or stopped cleanly."""
        if self.exit_code == "0" or self._is_stopped:
            return ""
        if KILL in self.signals:
            return "docker kill" if self.is_removed is False else ""
        return self._exit

    @property
    def _exit(self) -> str:
        memory = ", out of memory" if "oom" in self.actions else ""
        return f"exit code {self.exit_code}{memory}"

    @property
    def _is_stopped(self) -> bool:
        return "stop" in self.actions or any(map(self._is_a_stop, self.signals))

    def _is_a_stop(self, signal: str) -> bool:
        # INT counts as a stop, because Ctrl-C in `docker run` sends it.
        return signal in (self.stop_signal, TERM, INT)


@dataclass(slots=True)
class PodmanRun(Run):
    """A run under Podman. It infers the event "stop", which Podman never sends."""

    # True if the container was started with --rm, so the engine removes it when it
    # ends. If such a container is gone, it may have crashed. If any other container is
    # gone, a user must have run `rm -f`. We assume True until an inspection shows
    # otherwise.
    removes_itself: bool = True

    def _note(self, action: str, details: dict[str, str]) -> None:
        Run._note(self, action, details)
        if action == "restart" and self.has_ended:
            # The container's restart policy starts the next run at once, so the
            # container is not removed.
            self.is_removed = False
        elif action == "restart":
            self.signals[self.stop_signal] = self.last_event_ns / 1e9

    def inspected(self, found: Container | None) -> None:
        # Ignore the inspection if we already know whether the ended container was
        # removed. An operator may remove it later, and that says nothing about how it
        # ended.
        if self.is_removed is not None:
            return
        if found is None:
            is_stopped = not self.removes_itself
        else:
            state, self.removes_itself = found.state, found.host_config.auto_remove
            if state.status == "exited":  # The event "die" may not have arrived yet.
                self._note("die", {"exitCode": str(state.exit_code)})
            if state.oom_killed:
                self.actions.add("oom")
            if found.is_alive and state.stopped_by_user:
                self.actions.add("kill")
            by_user = state.stopped_by_user and "kill" not in self.actions
            is_stopped = by_user or state.status == "stopping"
        if is_stopped:
            self.actions.add("stop")
        Run.inspected(self, found)

    @property
    def is_undecided(self) -> bool:
        return self.is_removed is None and bool(self.crash)

    @property
    def crash(self) -> str:
        # If a signal has ended a program, its exit code is 128 plus the signal's
        # number.
        signal = str(int(self.exit_code) - 128) if self.exit_code.isdecimal() else ""
        if self.exit_code == "0" or self._is_stopped or self._is_a_stop(signal):
            return ""
        if signal == KILL and self.actions & {"kill", "oom"} == {"kill"}:
            return "podman kill"
        return self._exit
