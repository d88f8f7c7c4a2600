"""Addresses of replicas as people and env files write them."""

import pytest

from registry.client.asking.addresses import replica_urls


@pytest.mark.parametrize(
    "given",
    [
        "a:1,http://b:2/",
        '"a:1, http://b:2"',
        "a:1 b:2\n",
        "a:1; b:2; a:1",
        ["http://a:1", "b:2,"],
    ],
)
def test_separators_and_quotes_do_not_matter(given: str | list[str]) -> None:
    assert replica_urls(given) == ["http://a:1", "http://b:2"]


@pytest.mark.parametrize("given", ["http:/a:1", "http//a:1", "http:", "a:1?x", "a:b"])
def test_broken_address_is_refused(given: str) -> None:
    with pytest.raises(ValueError, match="is not the address of a replica"):
        replica_urls(given)
