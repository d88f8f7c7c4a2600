"""The pods that the manual shows."""

import re

import pytest
import yaml

from tests.k8s.manifests import NEWEST, Manifests, schema_mistakes
from tests.k8s.needs import pods_are_restricted
from tests.support.pages import TOP, blocks

pytestmark = pytest.mark.slow


def test_example_pods_are_valid_and_restricted():
    texts = [file.read_text() for file in TOP.glob("docs/examples/*.yaml")]
    for page in TOP.glob("docs/**/*.md"):
        texts += blocks("yaml", str(page))
    with_pods = [text for text in texts if re.search(r"\bcontainers:", text)]

    assert len(with_pods) >= 2
    for text in with_pods:
        manifests = Manifests(list(yaml.safe_load_all(text)))
        lacks = pods_are_restricted(manifests)
        # The standard does not ask for this, and a user's program may write files.
        assert [one for one in lacks if "readOnlyRootFilesystem" not in one] == []
        assert schema_mistakes(manifests, NEWEST) == []
