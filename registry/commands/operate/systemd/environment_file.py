"""Parses and edits the text of a systemd EnvironmentFile, without I/O."""

import re
from collections.abc import Mapping

# A backslash at the end of a line continues the value.
_ASSIGNMENT = re.compile(r"^[ \t]*(\w+)[ \t]*=((?:\\\n|.)*)", re.MULTILINE)
_QUOTED = re.compile(r"""(["'])(.*)\1""")


def parse(text: str) -> dict[str, str]:
    """Return the variables. As in systemd, the last assignment of a name wins."""
    variables = {}
    for name, written in _ASSIGNMENT.findall(text):
        value = written.replace("\\\n", "").strip()
        quoted = _QUOTED.fullmatch(value)
        variables[name] = quoted[2] if quoted else value
    return variables


def updated(text: str, changes: Mapping[str, str]) -> str:
    """Set these variables, each on one line, and keep all other lines as they are."""
    lines = {name: f"{name}={' '.join(v.split())}" for name, v in changes.items()}
    text = _ASSIGNMENT.sub(lambda found: lines.get(found[1], found[0]), text)
    if text and not text.endswith("\n"):
        text += "\n"
    present = parse(text)
    return text + "".join(f"{lines[name]}\n" for name in lines if name not in present)
