"""A certificate is worthless as soon as one of its issuers has expired."""

from datetime import UTC, datetime
from pathlib import Path

from bench.launchers.certificates import DAY, Authority
from cluster.transport.lifetimes import lifetime_in, lifetime_of

DAY_S = DAY.total_seconds()


def test_lifetime_ends_with_the_first_issuer(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    root = Authority(tmp_path, "root", left=2 * DAY, now=now)
    middle = Authority(tmp_path, "middle", parent=root, left=5 * DAY, now=now)
    own = middle.issue("a", left=9 * DAY).cert_file.read_bytes()
    chain = own + middle.ca_file.read_bytes()
    alone, behind, whole = (
        lifetime_of(own),
        lifetime_of(chain),
        lifetime_of(chain, root.ca_file.read_bytes()),
    )

    assert alone is not None
    assert behind is not None
    assert whole is not None
    assert [one.ends_with for one in (alone, behind, whole)] == [
        "",
        "CN=middle",
        "CN=root",
    ]
    assert alone.ends_s - behind.ends_s == 4 * DAY_S
    assert behind.ends_s - whole.ends_s == 3 * DAY_S


def test_former_authority_beside_the_present_one_does_not_count(tmp_path: Path) -> None:
    former = Authority(tmp_path, "former", left=-DAY / 2)
    present = Authority(tmp_path, "present", left=5 * DAY)
    own = present.issue("a", left=2 * DAY).cert_file
    found = lifetime_of(
        own.read_bytes(), former.ca_file.read_bytes() + present.ca_file.read_bytes()
    )

    assert found == lifetime_in(own)
    assert found is not None
    assert found.ends_with == ""


def test_files_without_a_certificate_have_no_lifetime(tmp_path: Path) -> None:
    assert lifetime_of(b"nothing") is None
    assert lifetime_in(tmp_path / "missing") is None
