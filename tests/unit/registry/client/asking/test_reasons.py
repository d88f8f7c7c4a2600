import os
import ssl
from errno import EHOSTUNREACH
from unittest.mock import Mock

import aiohttp
import pytest

from registry.client.asking.reasons import UNKNOWN_AUTHORITY, reason
from registry.client.authorities import CA_SETTING


def test_client_with_its_own_authorities_gets_no_advice_about_the_setting(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv(CA_SETTING, "/etc/ca.pem")
    error = ssl.SSLCertVerificationError(1, "certificate verify failed")
    error.verify_code, error.verify_message = UNKNOWN_AUTHORITY[0], "unknown issuer"

    wrapped = aiohttp.ClientConnectorCertificateError(Mock(), error)

    assert reason(wrapped, reads_ca_setting=False).endswith("here (unknown issuer)")
    assert CA_SETTING in reason(wrapped)


def test_reason_is_the_error_of_the_system() -> None:
    error = OSError(EHOSTUNREACH, "Connect call failed ('10.0.0.7', 8100)")

    assert reason(error) == os.strerror(EHOSTUNREACH)


def test_a_port_that_closes_unanswered_may_speak_something_else() -> None:
    assert "perhaps it speaks https" in reason(aiohttp.ServerDisconnectedError())
