"""A pod that follows the manual never sends an expired token of its ServiceAccount.

The numbers are the kubelet's: `requiresRefresh` in pkg/kubelet/token/token_manager.go,
and `syncFrequency` with its jitter in pkg/kubelet/pod_workers.go.
"""

import re

from tests.docs.manual import EXAMPLES, PAGES
from tests.support.pages import TOP

RENEWED_FROM = 0.8
# The kubelet looks at a token only when it syncs the pod.
LONGEST_SYNC_S = 90
# Programs that were written for version 0.3.0 read the file this often.
READ_EVERY_S = 60
MANIFESTS = [*(TOP / "k8s").rglob("*.yaml"), *(TOP / "k8s").rglob("*.tpl")]


def _left_s(life_s: int) -> float:
    """Return how long the former token is still valid after the latest renewal."""
    return life_s - life_s * RENEWED_FROM - LONGEST_SYNC_S


def test_projected_tokens_outlast_a_failed_renewal_and_a_late_read():
    lives_s = {
        (str(file.relative_to(TOP)), int(life_s))
        for file in (TOP / "README.md", *PAGES, *EXAMPLES, *MANIFESTS)
        for life_s in re.findall(r"expirationSeconds: *(\d+)", file.read_text())
    }
    assert len(lives_s) >= 3
    assert not [
        each for each in lives_s if _left_s(each[1]) <= LONGEST_SYNC_S + READ_EVERY_S
    ]


def test_pages_advise_to_read_the_token_for_each_request():
    advice = {
        (page.name, how_often)
        for page in PAGES
        for how_often in re.findall(
            r"reads? (?:the|its) (?:token )?file (?:again )?"
            r"((?:for each|each|every|once an?) \w+)",
            " ".join(page.read_text().split()),
            re.IGNORECASE,
        )
    }
    assert {how_often for _, how_often in advice} == {"for each request"}
    assert {"kubernetes.md", "service-accounts.md"} <= {name for name, _ in advice}


def test_table_of_lifetimes_has_the_kubelets_numbers():
    page = (TOP / "docs/operations/service-accounts.md").read_text()
    rows = re.findall(r"^\| (\d+)[^|]* \| (\d+) s \| (\d+) s \|$", page, re.MULTILINE)
    assert rows
    for life_s, renewed_s, left_s in (map(int, row) for row in rows):
        assert (left_s, renewed_s) == (_left_s(life_s), life_s - left_s)
