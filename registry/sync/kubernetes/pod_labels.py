"""Reads an instance's fields from its pod's labels and annotations. Does no I/O."""

import sys
from collections.abc import Mapping
from functools import lru_cache
from typing import Any, NamedTuple

import msgspec

from registry.sync.kubernetes.objects import LIKE_PREFIX, PREFIX, Key
from registry.sync.kubernetes.settings import (
    FIELDS,
    NAMES,
    checked_tags,
    field_of,
)

# The labels that give a pod's version if it lacks our own label, in the order in which
# Istio reads them.
_VERSIONS = ("app.kubernetes.io/version", "version")
# Pods with equal labels share one ``Labels`` object, to save memory. At most this many
# such objects are cached.
_SHARED = 1024


class Labels(NamedTuple):
    """The fields that a pod sets. If a field is None, the Service's value applies."""

    # Empty if the pod's version label is invalid or unknown. The instance then gets no
    # version, as the Service's version may be wrong for this pod.
    version: str | None = None
    tags: tuple[str, ...] = ()
    weight: int | None = None
    # ``problem`` is the first mistake in the pod's labels. ``warning`` is about the
    # first label or annotation that has no effect.
    problem: str = ""
    warning: str = ""

    def over(self, of_service: Mapping[str, Any]) -> tuple[dict[str, object], str]:
        """Apply the pod's fields over the Service's. Also return any problem."""
        fields, problem = dict(of_service), self.problem
        if self.version:
            fields["version"] = self.version
        elif self.version is not None:
            fields.pop("version", None)
        if self.weight is not None:
            fields["weight"] = self.weight
        if self.tags:
            tags = list(dict.fromkeys((*fields.get("tags", ()), *self.tags)))
            try:
                fields["tags"] = checked_tags(tags)
            except ValueError as rule:
                problem = problem or f"with the Service's tags, {PREFIX}tags {rule}"
        return fields, problem


# Stands for the labels of a pod that the sync has not seen.
UNKNOWN = Labels(version="", warning="its labels are not known")


def read(labels: Mapping[str, str], annotations: Mapping[str, str]) -> Labels:
    """Return the fields that a pod sets, skipping invalid labels and annotations."""
    given, doubted = dict[str, str](), set[str]()
    problems, warnings = list[str](), list[str]()
    for key, value in (*labels.items(), *annotations.items()):
        if not (prefix := LIKE_PREFIX.match(key)):
            continue
        word = NAMES.nearest(key[prefix.end() :])
        if word not in FIELDS or key[prefix.end() :].startswith("metadata."):
            warnings.append(f"{key} has no effect on a pod")
        elif key != PREFIX + word:
            doubted.add(word)
            problems.append(f"{key} is unknown: did you mean {PREFIX}{word}?")
        elif given.setdefault(word, value.strip()) != value.strip():
            doubted.add(word)
            problems.append(f"the label and the annotation {key} differ")
    if not given.get("version"):
        given["version"] = next(filter(None, map(labels.get, _VERSIONS)), "")
    fields: dict[str, Any] = {}
    for word, text in given.items():
        try:
            if text and word not in doubted:
                fields[word] = field_of(word, text)
        except ValueError as rule:
            doubted.add(word)
            problems.append(f"{PREFIX}{word} {text[:80]!r} {rule}")
    return _shared(
        Labels(
            "" if "version" in doubted else fields.get("version"),
            tuple(fields.get("tags", ())),
            fields.get("weight"),
            min(problems, default=""),
            min(warnings, default=""),
        )
    )


@lru_cache(_SHARED)
def _shared(labels: Labels) -> Labels:
    return labels


class PodMetadata(msgspec.Struct, rename="camel", gc=False):
    """A pod's metadata. ``own`` holds what we parse from its labels and annotations.

    After parsing, the raw labels and annotations are dropped. They can be large, and
    they can contain the pod's environment variables, which kubectl puts into an
    annotation.
    """

    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None
    own: Labels = UNKNOWN

    def __post_init__(self) -> None:
        self.own = read(self.labels or {}, self.annotations or {})
        self.labels = self.annotations = None
        self.namespace = sys.intern(self.namespace)

    @property
    def key(self) -> Key:
        """Unique among the pods that exist at one time."""
        return self.namespace, self.name


class LabelledPod(msgspec.Struct, gc=False):
    """A pod without its specification and status."""

    metadata: PodMetadata
