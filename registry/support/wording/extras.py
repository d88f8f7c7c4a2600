"""Advice on installing an optional part of this package.

The package is not on PyPI, where anyone could take its name. So the advice always names
the place to install it from.
"""

import json
import shlex
import sys
from contextlib import suppress
from importlib.metadata import PackageNotFoundError, distribution
from importlib.util import find_spec
from pathlib import Path
from urllib.parse import unquote, urlsplit

from registry.version import DISTRIBUTION


def install_advice(extras: str) -> str:
    """Return advice on installing these extras, ending with the command to run."""
    command = [sys.executable, "-m", "pip", "install"]
    if find_spec("pip") is None:  # uv makes environments without pip.
        command = ["uv", "pip", "install", "--python", sys.executable]
    source = _local_source()
    *options, path = source or ["."]
    lead = "run" if source else "run in a clone of this version"
    return f"{lead}: {shlex.join([*command, *options, f'{path}[{extras}]'])}"


def _local_source() -> list[str]:
    """Return pip's arguments for the folder or wheel that this package came from.

    The list is empty if that source is remote, or no longer exists.
    """
    with suppress(PackageNotFoundError, ValueError, KeyError, OSError):
        # pip records the source in this file (PEP 610). A remote URL is never shown,
        # because it may hold a token.
        text = distribution(DISTRIBUTION).read_text("direct_url.json")
        origin = json.loads(text or "")
        url = urlsplit(origin["url"])
        path = unquote(url.path)
        if url.scheme == "file" and "vcs_info" not in origin and Path(path).exists():
            is_editable = origin.get("dir_info", {}).get("editable")
            return ["--editable", path] if is_editable else [path]
    return []
