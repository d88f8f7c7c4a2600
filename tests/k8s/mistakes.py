"""Judges manifests by all rules."""

from collections.abc import Iterator

from tests.k8s.manifests import (
    Manifests,
)
from tests.k8s.needs import NEEDS
from tests.k8s.rules import RULES


def mistakes_in(manifests: Manifests) -> Iterator[str]:
    """Yield what the rules find."""
    for rule in (*RULES, *NEEDS):
        yield from rule(manifests)
