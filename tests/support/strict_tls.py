"""Verifies certificates as Python 3.13 does by default, on every Python."""

import ssl
from pathlib import Path

import pytest

STRICT = ssl.VERIFY_X509_STRICT | ssl.VERIFY_X509_PARTIAL_CHAIN
_create_default_context = ssl.create_default_context


def strictly_trusting(
    cafile: Path | str | None = None, cadata: str | None = None
) -> ssl.SSLContext:
    context = _create_default_context(cafile=cafile, cadata=cadata)
    context.verify_flags |= STRICT
    return context


def strict_by_default(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give this process the default of Python 3.13; http.client has its own name."""
    monkeypatch.setattr(ssl, "create_default_context", strictly_trusting)
    monkeypatch.setattr(ssl, "_create_default_https_context", strictly_trusting)
