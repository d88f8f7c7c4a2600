"""The entry point of the commands `registry` and `service-registry`."""

import errno
import io
import os
import signal
import sys

from registry.support.wording.shadowed_modules import hiding_files

EXIT_FAILED = 1
EXIT_USAGE = 2
# The errors of a full or broken disk.
OUTPUT_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EIO)
# These signals would silently end a replica that is still loading, so they are blocked
# until `registry.node.signals` has installed its handlers.
HELD_FOR_REPLICA = (
    signal.SIGTERM, signal.SIGINT, signal.SIGQUIT, signal.SIGHUP, signal.SIGUSR1,
    signal.SIGUSR2,
)  # fmt: skip


def main() -> None:
    """Run the command line, or say what to install if its dependencies are missing."""
    if sys.argv[1:2] == ["serve"]:
        signal.pthread_sigmask(signal.SIG_BLOCK, HELD_FOR_REPLICA)
    try:
        # Imported late, because an installation of the client library alone has neither
        # click nor rich.
        from registry.commands.root import root
    except (ImportError, AttributeError) as error:
        if advice := hiding_files(error):
            sys.stderr.write(f"registry: {advice}\n")
            raise SystemExit(EXIT_USAGE) from None
        if not isinstance(error, ModuleNotFoundError):
            raise
        if (error.name or "").partition(".")[0] in ("registry", "cluster"):
            raise
        from registry.support.wording.extras import install_advice

        sys.stderr.write(
            f"registry: {error.name} is missing; for the command line,"
            f" {install_advice('server')}\n"
        )
        raise SystemExit(EXIT_USAGE) from None
    if "_REGISTRY_LINE" in os.environ:
        from registry.commands.get_started.completion import answer

        answer(root)
    # If the terminal's encoding lacks a character, escape it instead of failing.
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    try:
        root(prog_name="registry")
    except OSError as error:
        if error.errno not in OUTPUT_ERRORS or error.filename:
            raise
        sys.stderr.write(
            f"Error: the output could not be written: {error.strerror}. The command"
            " may still have taken effect\n"
        )
        raise SystemExit(EXIT_FAILED) from None
