"""Figures that tests measure, which are shown at the end of a run."""

from collections.abc import Callable

# The property of a test's report that holds a line about what it measured.
FIGURE = "figure"

Tell = Callable[[str], None]
