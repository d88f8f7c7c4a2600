"""The reference lists the errors that clients get, and all routes."""

import re

from registry import errors
from registry.errors import RegistryError
from registry.http.connections.connection import HeadTooLarge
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
    known = {
        (str(kind.status), kind.code, kind.retry_safe)
        for kind in leaves(RegistryError)
        if kind.code != VARIES
    }

    assert told() == known | {BY_HTTP}


def test_the_page_of_limits_has_each_refusal_at_a_limit() -> None:
    text = (TOP / "docs/reference/limits.md").read_text()
    named = set(re.findall(r"\b(\d{3}) `(\w+)`", text))
    at_limits = [errors.BodyTooLarge, HeadTooLarge, errors.BodyTimeout, errors.DiskLow]
    at_limits += [errors.Overloaded, errors.TooManyRequests, errors.TooManyWatchers]
    at_limits += leaves(errors.CatalogFull)

    assert named <= {(str(kind.status), kind.code) for kind in leaves(RegistryError)}
    assert {(str(kind.status), kind.code) for kind in at_limits} <= named


def test_the_page_names_every_path() -> None:
    """Except for the files that the console loads."""
    text = (TOP / "docs/reference/http-api.md").read_text()
    named = set(re.findall(r"`(?:[A-Z]+ )?(/[^`?]*)", text))
    paths = {
        request.split()[1].replace("{service_name}", "{name}") for request in ENDPOINTS
    }

    assert paths - named == {"/page.css", "/page.js", "/stream.js", "/page/{file}"}
