"""Measures a regex with its counted repetitions expanded: ``a{3}`` is ``aaa``."""

import re

_TOKEN = re.compile(
    r"""
      (?P<nothing> \(\?[imsU-]*\) | \\Q\\E )
    | \\Q (?P<quoted> .*? ) (?: \\E | \Z )
    | \{ (?P<least> [0-9]+ ) (?: , (?P<most> [0-9]* ) )? \}
    | (?P<open> \( (?: \? [^:>]* [:>] )? )
    | (?P<close> \) )
    | (?P<repeat> [*+?] )
    | \[ \^? \]? (?: \[: \^? [a-z]+ :\] | \\. | [^\]\\] )*+ \]
    | \\[pPx] \{ [^}]* \} | \\x.. | \\[pP]. | \\. | .
    """,
    re.VERBOSE | re.DOTALL,
)


def written_out_length(pattern: str) -> int:
    """Return the length of a valid pattern with its counted repetitions expanded.

    A character class counts as one character. A group's pair of parentheses also counts
    as one.
    """
    # The lengths of the parts so far, for the pattern and for each open group.
    groups = [[0]]
    for token in _TOKEN.finditer(pattern):
        parts = groups[-1]
        if token["nothing"]:
            # This token matches no text, so a following {n} repeats the part before it.
            continue
        if token["least"]:
            parts[-1] *= max(1, int(token["most"] or token["least"]))
        elif token["repeat"]:
            parts[-1] += 1
        elif token["open"]:
            groups.append([1])
        elif token["close"] and len(groups) > 1:
            groups.pop()
            groups[-1].append(sum(parts))
        else:
            parts += [1] * len(token["quoted"] or "x")
    return sum(map(sum, groups))
