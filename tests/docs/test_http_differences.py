"""The manual has a cell for each difference that the table of exchanges allows."""

from tests.clients.exchanges.differences import DIFFERENCES, GATEWAY, PROXY, SIDECAR
from tests.support.pages import TOP


def test_manual_names_each_difference_and_no_other():
    page = (TOP / "docs/reference/http-differences.md").read_text()
    page = page.partition("## Cookies")[0]
    rows = [line.split("|")[1:-1] for line in page.splitlines() if line[:1] == "|"]
    written = {
        name.strip(): [bool(one.strip()) for one in cells] for name, *cells in rows
    }
    del written["subject"], written["---"]

    assert written == {
        subject: [
            any(ways & column for ways, *_ in entries)
            for column in (PROXY, SIDECAR, GATEWAY)
        ]
        for subject, entries in DIFFERENCES.items()
    }
