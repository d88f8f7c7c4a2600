"""Finds a program's files that shadow Python modules with the same name.

A `json.py` beside a program hides Python's own json, also from the libraries that need
it. Those libraries then fail with errors about missing names, which do not reveal the
cause.
"""

import os
import sys
from importlib.machinery import PathFinder


def hiding_files(error: ImportError | AttributeError) -> str:
    """Return advice if a shadowing file may have caused the error, or else "".

    Only folders that precede the standard library in ``sys.path`` can shadow modules:
    the program's folder, and those in PYTHONPATH.
    """
    missing = (getattr(error, "name", None) or "").partition(".")[0]
    if isinstance(error, ModuleNotFoundError) and missing not in sys.modules:
        return ""  # The module is not installed.
    path = [os.path.abspath(folder) for folder in sys.path]
    library = os.path.dirname(os.__file__)
    first = path.index(library) if library in path else 0
    hidden = []
    for name, module in sys.modules.copy().items():
        file = getattr(module, "__file__", None)
        if "." in name or name in ("__main__", "registry") or not file:
            continue
        is_package = hasattr(module, "__path__")
        place = os.path.abspath(os.path.dirname(file) if is_package else file)
        is_first = os.path.dirname(place) in path[:first]
        if is_first and PathFinder.find_spec(name, path[first:]):
            hidden.append(f"{place} hides the module {name!r}")
    return f"{', and '.join(hidden)}: rename your file" if hidden else ""
