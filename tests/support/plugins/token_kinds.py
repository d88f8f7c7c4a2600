"""Runs tests of rights twice: with the tokens in the file, and in the cluster."""

import pytest


@pytest.fixture(params=["file", pytest.param("cluster", marks=pytest.mark.slow)])
def token_kind(request, monkeypatch):
    if request.param == "cluster":
        # `make test-lowest` loads the plugins without the server's packages.
        from tests.support.api.moved_tokens import move_tokens

        move_tokens(monkeypatch)
    return request.param
