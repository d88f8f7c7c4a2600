"""Each module of this folder has one browser."""

from tests.support.machine.chromium import shared_chromium  # noqa: F401
