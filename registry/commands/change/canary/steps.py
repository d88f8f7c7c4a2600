"""Runs a stepwise release: polls, writes and waits as ``rollout`` decides.

Nothing interrupts this loop. A signal, or output that cannot be written, only becomes a
reason to roll back, so a second signal cannot cut the rollback short.
"""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

import click

from registry.commands.change.canary import words
from registry.commands.change.canary.asking import (
    CanaryClient,
    is_outdated,
    is_temporary,
)
from registry.commands.change.canary.rollout import (
    Decision,
    End,
    Rollout,
    RolloutAction,
    Schedule,
    too_little_traffic,
)
from registry.commands.failures import CommandFailed, Unavailable
from registry.commands.printing.output import json_text, print_json, say
from registry.wire.traffic import ServiceTraffic

STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
# TICK_S is how often a wait checks for a signal. RETRY_S is the pause before a failed
# write is tried again.
TICK_S, RETRY_S = 0.1, 0.5
# If nothing but the traffic metrics changes, a progress line is printed only this
# often.
PROGRESS_S = 30.0


class Steps:
    """Drives one release from its current step to its end, and prints progress."""

    def __init__(
        self,
        service: CanaryClient,
        schedule: Schedule,
        *,
        as_json: bool,
        now_s: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        """Read the current state of the release. Raises CommandFailed."""
        self._service, self._schedule, self._as_json = service, schedule, as_json
        self._now_s, self._sleep = now_s, sleep
        self._seen = service.read()
        # The traffic metrics of the new version, as we last saw them before its
        # promotion. We keep our own copy, because after the promotion the registry may
        # no longer treat that version as the canary.
        self._judged = self._seen.of(schedule.version)
        if service.unlists and not self._seen.can_unlist:
            text = f"nothing was changed, as {words.CANNOT_UNLIST}"
            raise CommandFailed(text, code="not_begun", traffic=service.document)
        self._began_s = now_s()
        self._rollout = Rollout(schedule, self._seen, self._began_s)
        self._subject = f"{service.name} {schedule.version}"
        self._stop_reason = ""
        self._error: CommandFailed | None = None
        # The topic and the time of the last progress line. They are kept to avoid
        # repeating the line.
        self._topic: object = None
        self._said_s = 0.0
        self._need: object = None
        self._warned = {words.USE_UNLIST} if service.unlists else set()

    def run(self) -> int:
        """Run the release to its end, and return the exit code."""
        with self._stopped_by_signals():
            decision = self._decide(self._seen)
            if isinstance(decision.what, RolloutAction):
                self._show_needs()
            while isinstance(decision.what, RolloutAction):
                if decision.what is RolloutAction.WAIT:
                    decision = self._wait(decision)
                else:
                    decision = self._write(decision)
            return self._finish(decision)

    def _decide(self, traffic: ServiceTraffic | None) -> Decision:
        if traffic is not None:
            for text in words.relisted(self._seen, traffic):
                self._say(f"registry: {text}", err=True)
            self._seen = traffic
        if self._stop_reason:
            self._rollout.give_up(self._stop_reason, self._now_s())
        return self._rollout.decide(traffic, self._now_s())

    def _poll(self) -> Decision:
        try:
            return self._decide(self._service.read())
        except CommandFailed as error:
            self._error = error
            self._show_trouble(error)
            return self._decide(None)

    def _wait(self, decision: Decision) -> Decision:
        if decision.reason:
            self._show_step(decision.reason)
        if self._as_json and decision.pct:
            self._ask_for_instances(decision.pct)
        until_s = self._now_s() + self._schedule.poll_s
        while not self._stop_reason and self._now_s() < until_s:
            self._sleep(TICK_S)
        # After a stop signal, roll back at once, without reading the policy again. That
        # is safe because the write is conditional (If-Match): if the policy has changed
        # since our last read, the write fails.
        return self._decide(None) if self._stop_reason else self._poll()

    def _write(self, decision: Decision) -> Decision:
        service, version = self._service, self._schedule.version
        try:
            if decision.what is RolloutAction.ROLL_BACK:
                return self._decide(service.roll_back(version))
            if self._rollout.pct >= self._schedule.steps[0]:
                self._show_step("passed")
            if not self._schedule.wait_s:
                needed = self._rollout.needed(decision.pct, self._seen)
                self._warn(words.overload(needed, decision.pct, self._seen.of(version)))
            if decision.what is RolloutAction.PROMOTE:
                return self._decide(service.promote(version))
            return self._decide(service.share(version, decision.pct))
        except CommandFailed as error:
            self._error = error
            if not is_temporary(error):
                return self._refused(decision, error)
            if not is_outdated(error):
                self._show_trouble(error)
        self._sleep(RETRY_S)
        return self._poll()

    def _refused(self, decision: Decision, error: CommandFailed) -> Decision:
        if not self._rollout.pct:
            raise error
        if decision.what is RolloutAction.ROLL_BACK:
            return decision._replace(what=End.NOT_ROLLED_BACK)
        reason = f"the next step was refused: {error.message}"
        return self._rollout.give_up(reason, self._now_s())

    # -- output

    def _show_needs(self) -> None:
        shares = (
            pct for pct in (*self._schedule.steps, 100) if pct > self._rollout.pct
        )
        needs = [f"{self._rollout.needed(p, self._seen)} for {p:g} %" for p in shares]
        text = f"registry: instances that {self._subject} needs: {', '.join(needs)}"
        hint = "; --wait-for-instances TIME waits for them"
        self._say(text if self._schedule.wait_s else text + hint, err=True)
        pct = max(self._rollout.pct, self._schedule.steps[0])
        if warning := too_little_traffic(self._schedule, pct, self._seen):
            self._say(f"registry: {warning}", err=True)

    def _ask_for_instances(self, pct: float) -> None:
        """Print how many instances are needed, so that a CI pipeline can start them.

        This is the only progress line in JSON output.
        """
        need = {"instances_needed": self._rollout.needed(pct, self._seen), "pct": pct}
        if need != self._need:
            self._need = need
            self._output(partial(click.echo, json_text(need, indent=None)))

    def _show_step(self, state: str) -> None:
        pct, steps = self._rollout.pct, self._schedule.steps
        own = self._judged = self._seen.of(self._schedule.version)
        number = sum(step <= pct for step in steps)
        step = (
            f"step {number} of {len(steps)}, {pct:g} %" if number else "before step 1"
        )
        # Show no traffic metrics until this release has begun. Before that, they belong
        # to an earlier attempt to release the version.
        text = (
            f"{step}: {words.metrics_text(own)}; {state}" if pct else f"{step}: {state}"
        )
        # ``_progress`` recognizes a repeated line by its first argument, the topic. Use
        # only the letters of ``state`` in the topic. Its digits change with every poll,
        # and would make each line look new.
        self._progress((pct, "".join(filter(str.isalpha, state))), text)
        self._warn()

    def _show_trouble(self, error: CommandFailed) -> None:
        state = "cannot roll back yet" if self._rollout.has_given_up else "no answer"
        self._progress(state, f"{state}, trying again: {_summary(error)}")

    def _progress(self, topic: object, text: str) -> None:
        now_s = self._now_s()
        if topic == self._topic and now_s - self._said_s < PROGRESS_S:
            return
        self._topic, self._said_s = topic, now_s
        minutes, seconds = divmod(int(now_s - self._began_s), 60)
        self._say(f"{minutes:2}:{seconds:02}  {text}")

    def _warn(self, texts: Iterable[str] = ()) -> None:
        for text in (*texts, *words.unsteered_calls(self._seen)):
            if (effect := text.partition(":")[0]) not in self._warned:
                self._warned.add(effect)
                self._say(f"registry: {text}", err=True)

    def _finish(self, decision: Decision) -> int:
        if decision.what is not End.PROMOTED:
            self._warn()
            failure = self._failure(decision)
            self._output(failure.show)
            return failure.exit_code
        missing = words.not_judged(self._judged)
        if self._as_json:
            document = self._service.document | {"not_compared": missing}
            self._output(partial(print_json, document))
        reason = f": {decision.reason}" if decision.reason else ""
        self._say(f"{self._subject} is promoted{reason}", colour="green")
        self._warn(missing)
        return 0

    def _failure(self, decision: Decision) -> CommandFailed:
        kind, subject, reason = CommandFailed, self._subject, decision.reason
        end = decision.what
        if end is End.ROLLED_BACK and (text := words.failed_rollback(self._seen)):
            end, text = End.NOT_ROLLED_BACK, f"{text}\n  it was retired, as {reason}"
        elif end is End.ROLLED_BACK:
            text = f"{subject} is rolled back: {reason}"
            if self._service.unlists and (more := words.failed_unlisting(self._seen)):
                text += f"\n  {more}"
        elif end is End.NOT_BEGUN:
            text = f"{subject} was not released, and nothing was changed: {reason}"
        elif end is End.TAKEN_OVER:
            shares = words.shares_line(self._seen)
            text = f"{subject} is no longer watched: {reason}; {shares}"
        else:
            assert self._error is not None
            kind = Unavailable if is_temporary(self._error) else CommandFailed
            pct = max(self._rollout.pct, self._rollout.asked_pct)
            undo = words.command_line(
                self._service.name, self._schedule.version, "--abort"
            )
            undo += " --unlist" * self._service.unlists
            text = (
                f"{subject} is NOT rolled back, and may get {pct:g} % of the calls"
                f"\n  it must be rolled back, as {reason}"
                f"\n  that failed: {_summary(self._error)}"
                f"\n  run this as soon as you can: {undo}"
            )
        return kind(text, code=end.name.lower(), traffic=self._service.document)

    def _say(self, line: str, *, err: bool = False, colour: str = "") -> None:
        if not self._as_json:
            self._output(partial(say, line, err=err, colour=colour))

    def _output(self, write: Callable[[], None]) -> None:
        try:
            write()
        except OSError:
            self._stop_reason = self._stop_reason or "the command's output was closed"
            _discard_unwritten()

    @contextmanager
    def _stopped_by_signals(self) -> Iterator[None]:
        """Turn stop signals into a rollback. Ignored signals (`nohup`) stay ignored."""

        def stop(number: int, _frame: object) -> None:
            self._stop_reason = f"the command got {signal.Signals(number).name}"

        is_main = threading.current_thread() is threading.main_thread()
        former = {
            number: signal.signal(number, stop)
            for number in STOP_SIGNALS
            if is_main and signal.getsignal(number) is not signal.SIG_IGN
        }
        try:
            yield
        finally:
            for number, handler in former.items():
                signal.signal(number, handler)


def _summary(error: CommandFailed) -> str:
    first, *others = (line.strip() for line in error.message.split("\n"))
    return f"{first} ({'; '.join(others)})" if others else first


def _discard_unwritten() -> None:
    """Discard output that cannot be written.

    Otherwise the flush at exit would fail, and change the exit code.
    """
    for stream in (sys.stdout, sys.stderr):
        try:
            stream.flush()
        except OSError:
            with suppress(OSError), open(os.devnull, "wb") as nothing:
                os.dup2(nothing.fileno(), stream.fileno())
