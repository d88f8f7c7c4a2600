"""The table of errors in docs/http-api.md says what clients get."""

import re

from registry.errors import RegistryError
from registry.protocols.native.openapi.problems import leaves
from tests.support.pages import TOP

BY_HTTP = ("4xx", "bad_request", False)
"""Has no status of its own: HTTP gives it one."""
VARIES = "outcome_unknown"
"""Whether a retry is safe depends on the request."""


def told() -> set[tuple[str, str, bool]]:
    """Return status, code and whether a retry is safe, as the page has them."""
    text = (TOP / "docs" / "http-api.md").read_text()
    table = text.partition("| status | code | `retry_safe` |")[2].partition("\n\n")[0]
    rows = [[cell.strip() for cell in line.split("|")] for line in table.splitlines()]
    return {
        (status, code, safe == "yes")
        for _, status, codes, safe, *_ in rows[2:]
        for code in re.findall(r"`(\w+)`", codes)
        if code != VARIES
    }


def test_the_page_lists_every_error_with_its_status() -> None:
    """A client's author finds each code there."""
    errors = {
        (str(kind.status), kind.code, kind.retry_safe)
        for kind in leaves(RegistryError)
        if kind.code != VARIES
    }

    assert told() == errors | {BY_HTTP}
