"""Each module of this folder has one browser."""

from bench.launchers.browser import shared_chromium  # noqa: F401
