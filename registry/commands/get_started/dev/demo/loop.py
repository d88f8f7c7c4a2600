"""The main loop of the demo: poll the cluster, act, draw, and await a key press."""

import threading
import time
from collections import deque
from collections.abc import Iterator

from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.clients import ClientSetup
from registry.commands.get_started.dev.cluster import DevCluster, DevDirectory
from registry.commands.get_started.dev.demo.actions import (
    KEYS,
    QUIT,
    Action,
    Demo,
    Message,
)
from registry.commands.get_started.dev.demo.keyboard import Keyboard
from registry.commands.get_started.dev.demo.processes import Processes
from registry.commands.get_started.dev.demo.view import DemoView, Moment, RecentCalls
from registry.commands.get_started.dev.view import ended
from registry.commands.printing.live_view import show

REFRESH_S = 1.0
REFRESH_AT_START_S = 0.25
SETTINGS_FILE = "env"


def show_demo(
    cluster: DevCluster,
    directory: DevDirectory,
    setup: ClientSetup,
    stop: threading.Event,
) -> None:
    """Run the shop until all replicas have ended, or ``stop`` is set (by `q`)."""
    settings_file = directory.path / SETTINGS_FILE
    try:
        settings_file.write_text("\n".join([*setup.exports(), ""]), "utf-8")
        processes = Processes(setup.settings, directory.path / "shop.log")
    except OSError as error:
        place = error.filename or directory.path
        raise CommandFailed(f"{place}: {error.strerror}") from None

    def views(keyboard: Keyboard) -> Iterator[DemoView]:
        before = Moment()
        demo = Demo(cluster, processes, directory.path)
        for now in _moments(demo, processes, keyboard, stop):
            yield DemoView(now, before, setup, settings_file, directory.log_tail)
            before = now

    with processes, Keyboard("".join((*KEYS, QUIT))) as keyboard:
        show(views(keyboard))


def _moments(
    demo: Demo, processes: Processes, keyboard: Keyboard, stop: threading.Event
) -> Iterator[Moment]:
    """Poll the cluster in a loop, and yield the demo's state after each poll.

    Key presses wait in a queue until the shop has started. From then on, one key press
    is handled after each poll.
    """
    calls, keys = RecentCalls(), deque[str]()
    actions: list[Action] = [demo.open()]
    message = Message("")
    while not stop.is_set():
        demo.look()
        if keys and demo.is_open:
            actions.append(KEYS[keys.popleft()].action(demo))
        news = _resume(actions)
        message = news[-1] if news else message
        recent = calls.add(processes.running, time.monotonic())
        yield Moment(demo.replicas, demo.shop, recent, message, news, demo.is_open)
        if len(ended(demo.replicas)) == len(demo.replicas):
            return
        wait_s = REFRESH_S if demo.is_open else REFRESH_AT_START_S
        keys += keyboard.read(0.0 if keys and demo.is_open else wait_s)
        if QUIT in keys and (keys[0] == QUIT or not demo.is_open):
            stop.set()


def _resume(actions: list[Action]) -> list[Message]:
    """Let each action take a step, and remove the actions that have finished."""
    news = []
    for action in list(actions):
        try:
            if message := next(action):
                news.append(message)
        except StopIteration:
            actions.remove(action)
    return news
