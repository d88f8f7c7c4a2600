"""`registry serve`: runs one replica in the foreground."""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import click
import structlog

from registry.commands.operate.configuration import config_option, load_or_fail
from registry.config.load import load
from registry.http.connections.open_files import raise_limit
from registry.telemetry import logs

STOP_GRACE_S = 15.0
FLUSH_LOGS_WITHIN_S = 2.0
LAST_STANDARD_STREAM = 2


@click.command()
@config_option
@click.option("--exit-with-parent", type=int, metavar="FD", hidden=True)
def serve(config_file: Path | None, exit_with_parent: int | None) -> None:
    """Run one replica until SIGTERM or ctrl-C.

    On SIGHUP, the replica reads its tokens, its certificates and the Raft key again.
    `registry config reference` lists its settings.

    \b
    Examples:
      registry serve
      registry serve --config /etc/registry.json
    """
    # Imported here and below: other commands do not need the server.
    from registry.node.signals import Signals

    signals = Signals()
    hold_standard_streams()
    loaded = load_or_fail(config_file)
    config = loaded.config
    logs.configure(
        level=config.log_level,
        log_format=config.log_format,
        node_id=config.cluster.node_id,
        stream=sys.stdout or os.fdopen(1, "w", closefd=False),
    )
    try:
        log = structlog.get_logger()
        for warning in loaded.warnings:
            log.warning("A setting is probably not what was meant", warning=warning)
        if refusal := raise_limit():
            log.warning("Limit of open files cannot be raised", reason=refusal)
        if exit_with_parent is not None:
            watch_parent(exit_with_parent, _end_this_process)
        from registry.node import node

        code = node.serve(
            config, signals, lambda: load(os.environ, config_file=config_file).config
        )
    finally:
        logs.flush(FLUSH_LOGS_WITHIN_S)
    if code == node.START_OVER:
        os.execv(sys.executable, sys.orig_argv)
    # Everything is closed, so skip the interpreter's shutdown. If one of our threads
    # still waits for HANA, SAP's driver would abort the process during that shutdown.
    os._exit(code)


def hold_standard_streams() -> None:
    """Open /dev/null in place of standard streams that are closed.

    Otherwise the next files that we open would get the descriptors 0 to 2. Libraries
    would write their output into those files, and the event loop aborts the process
    when it closes one of these descriptors.
    """
    while (opened := os.open(os.devnull, os.O_RDWR)) <= LAST_STANDARD_STREAM:
        continue
    os.close(opened)


def watch_parent(descriptor: int, when_gone: Callable[[], None]) -> threading.Thread:
    """Call ``when_gone`` once the other end of the pipe is closed.

    Only the parent holds that end, and it never writes. On every system, the kernel
    closes that end when the parent exits, even after SIGKILL.
    """

    def wait() -> None:
        while os.read(descriptor, 1):
            continue
        when_gone()

    thread = threading.Thread(target=wait, name="exit-with-parent", daemon=True)
    thread.start()
    return thread


def _end_this_process() -> None:
    os.kill(os.getpid(), signal.SIGTERM)
    # If stopping hangs, the process must still end.
    time.sleep(STOP_GRACE_S)
    os.kill(os.getpid(), signal.SIGKILL)
