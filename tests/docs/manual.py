"""The pages of the manual, and the code in their sentences."""

import re

from tests.support.pages import TOP

PAGES = sorted((TOP / "docs").rglob("*.md"))
EXAMPLES = sorted(TOP.glob("docs/examples/*.*"))
CODE = re.compile(r"`([^`\n]+)`")
