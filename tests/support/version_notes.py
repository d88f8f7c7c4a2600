"""Finds text about other versions of the registry, or about finalizing."""

import re

# A bare "0.4" is usually a measurement, and "0.3.17" another program's version.
VERSION_NOTE = re.compile(
    r"(?<![\d.])0\.[1-9]\d?\.0(?!\.?\d)|version 0\.\d|schemas? \d"
    r"|finaliz|upgrade (from|to) \d",
    re.IGNORECASE,
)
