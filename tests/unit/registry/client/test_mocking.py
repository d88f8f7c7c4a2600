"""An application's unit tests can replace the blocking client."""

import inspect
from unittest import mock

from registry.client import Registry


def test_mocks_with_autospec_can_be_called():
    client = mock.create_autospec(Registry, instance=True)
    client.discover.return_value = []
    assert client.discover("shop") == []

    with mock.patch.object(Registry, "discover", autospec=True, return_value=[]):
        assert Registry("http://127.0.0.1:1").discover("shop") == []


def test_a_method_shows_its_signature():
    assert "service_id" in inspect.signature(Registry.deregister).parameters
