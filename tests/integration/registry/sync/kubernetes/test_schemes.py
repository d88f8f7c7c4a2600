"""By which scheme the library calls the pods behind a port."""

import msgspec
import pytest

from registry.client import Instance
from registry.sync.kubernetes.objects import Slice
from registry.sync.kubernetes.pods import MAX_PORTS
from tests.integration.registry.sync.kubernetes.fake import (
    A,
    joined_with,
    pod,
    slice_of,
)

API, UNNAMED = {"name": "https-api", "port": 9000}, {"port": 443}


def copied(port, pod_port, notes=None, others=()):
    joined = joined_with(notes, ports=[port, *others])
    ports = [port | {"port": pod_port}, *others]
    joined.set_slice("a", msgspec.convert(slice_of(pod(A), ports=ports), Slice), 0)
    (one,) = joined.copies().wanted.values()
    return msgspec.convert({"service_id": "a", **one.body}, Instance)


def called(*arguments, **options):
    return copied(*arguments, **options).url()


@pytest.mark.parametrize(
    ("port", "pod_port", "scheme"),
    [
        (API, 9000, "https"),
        (API | {"name": "web-https"}, 9000, "https"),
        (API | {"name": "httpsd"}, 9000, "http"),
        (API | {"name": "http-to-https"}, 9000, "http"),
        (API | {"appProtocol": "tcp"}, 9000, "https"),
        (API | {"appProtocol": "http"}, 9000, "http"),
        (API | {"name": "api", "appProtocol": "HTTPS"}, 9000, "https"),
        (API | {"name": "http", "appProtocol": "kubernetes.io/wss"}, 9000, "https"),
        (UNNAMED, 443, "https"),
        (UNNAMED, 8443, "https"),
        (UNNAMED, 8080, "http"),
        (UNNAMED | {"targetPort": "https"}, 10250, "https"),
        (UNNAMED | {"name": "api"}, 8443, "https"),
        (UNNAMED | {"name": "http"}, 8443, "http"),
        (UNNAMED | {"appProtocol": "http"}, 443, "http"),
        (UNNAMED | {"appProtocol": "kubernetes.io/h2c"}, 8443, "http"),
        ({"port": 80}, 8443, "http"),
    ],
)
def test_port_gives_the_scheme(port, pod_port, scheme):
    assert called(port, pod_port) == f"{scheme}://{A}:{pod_port}/"


@pytest.mark.parametrize(
    ("port", "key", "value", "scheme"),
    [
        (API, "scheme", "http", "http"),
        (API, "protocol", "http", "http"),
        (API, "secure", "false", "http"),
        (API, "protocol", "rest", "https"),
        (API | {"appProtocol": "https"}, "secure", "false", "http"),
        (API | {"appProtocol": "http"}, "secure", "true", "https"),
    ],
)
def test_metadata_has_the_last_word(port, key, value, scheme):
    for pod_port in (443, 9000):
        url = called(port, pod_port, {f"metadata.{key}": value})
        assert url.startswith(f"{scheme}://")


def test_scheme_does_not_depend_on_the_number_of_other_ports():
    others = [{"name": f"a{n}", "port": n + 1} for n in range(MAX_PORTS)]
    assert called(API, 9000, others=others).startswith("https://")


@pytest.mark.parametrize(
    ("declared", "protocol"),
    [("grpc", "http+grpc"), ("kubernetes.io/h2c", "http+grpc"), ("http", None)],
)
def test_app_protocol_lets_grpc_pass(declared, protocol):
    found = copied(UNNAMED | {"appProtocol": declared}, 9000)
    assert found.metadata.get("protocol") == protocol
