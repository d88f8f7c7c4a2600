"""docs/reference/http-api.md lists the errors that clients get, and all routes."""

import re

from registry.errors import RegistryError
from registry.protocols.native.api import ENDPOINTS
from registry.protocols.native.problems import leaves
from tests.support.pages import TOP

BY_HTTP = ("4xx", "bad_request", False)
"""Has no status of its own: HTTP gives it one."""
VARIES = "outcome_unknown"
"""Whether a retry is safe depends on the request."""


def told() -> set[tuple[str, str, bool]]:
    """Return status, code and whether a retry is safe, as the page has them."""
    text = (TOP / "docs/reference/http-api.md").read_text()
    _, *tables = text.split("| status | code | `retry_safe` |")
    rows = [
        [cell.strip() for cell in line.split("|")]
        for table in tables
        for line in table.partition("\n\n")[0].splitlines()[2:]
    ]
    return {
        (status, code, safe == "yes")
        for _, status, codes, safe, *_ in rows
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


def test_the_page_names_every_path() -> None:
    """Except for the files that the console loads."""
    text = (TOP / "docs/reference/http-api.md").read_text()
    named = set(re.findall(r"`(?:[A-Z]+ )?(/[^`?]*)", text))
    paths = {
        request.split()[1].replace("{service_name}", "{name}") for request in ENDPOINTS
    }

    assert paths - named == {"/page.css", "/page.js", "/stream.js", "/page/{file}"}
