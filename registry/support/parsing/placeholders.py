"""Finds shell and template variables that were never replaced by their value."""

import re

MAX_SEARCHED_CHARS = 1024

# Matches the variable syntax of Kubernetes, shells, Helm, Windows and systemd, and the
# <name> of examples. The length limits keep the search fast in a text with many
# unclosed variables.
_PLACEHOLDER = re.compile(
    r"\$\(\w{1,80}\)|\$\{[^}]{0,80}\}|\{\{[^}]{0,80}\}\}"
    r"|^\$[A-Za-z_]\w{0,80}|^%\w{1,80}%|^%\w/|^<[\w .-]{1,80}>"
)


def placeholder_in(text: str) -> str:
    """Return the first placeholder in a text; empty if there is none.

    >>> placeholder_in("shop-${ORDINAL}"), placeholder_in("$5 a$b")
    ('${ORDINAL}', '')
    """
    found = _PLACEHOLDER.search(text[:MAX_SEARCHED_CHARS])
    return found[0] if found else ""
