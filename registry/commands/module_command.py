"""How a command starts another process of the same code."""

import os
import sys
from pathlib import Path

PACKAGES = Path(__file__).parents[2]


def module_command(module: str) -> tuple[str, ...]:
    """Return the command that runs a module from this process's own installation.

    With `-m` alone Python would look for modules in the current folder first, and
    import a stray click.py or json.py instead of the library.
    """
    safe_path = () if is_run_from_here() else ("-P",)
    return (sys.executable, *safe_path, "-m", module)


def is_run_from_here() -> bool:
    """True if Python found this package through the current folder."""
    return is_here(PACKAGES) and any(is_here(entry) for entry in sys.path)


def is_here(folder: str | Path) -> bool:
    """True if this is the current folder."""
    try:
        return os.path.samefile(folder or os.curdir, os.curdir)
    except OSError:  # An entry of sys.path need not exist.
        return False
