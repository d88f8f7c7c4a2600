"""The findings that `why`, the doctor and the syncs report."""

from msgspec import Struct


class Finding(Struct, frozen=True, gc=False):
    """One thing that is worth knowing, and what to try; ``advice`` may be empty."""

    code: str
    text: str
    advice: str = ""
