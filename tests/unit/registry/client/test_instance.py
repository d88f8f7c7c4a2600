"""The address and the URLs of an instance, however its host and a path are written."""

import copy
import json
import pickle
from collections.abc import Callable
from random import Random

import httpx
import msgspec
import pytest
from msgspec.structs import asdict, astuple, replace
from yarl import URL

from registry.client.instance import Instance, MetadataValue


def instance(host: str = "shop", port: int = 9000, **fields: object) -> Instance:
    return Instance(service_id="s", host=host, port=port, **fields)  # type: ignore[arg-type]


@pytest.mark.parametrize(
    ("host", "address"),
    [
        ("10.0.0.7", "10.0.0.7:9000"),
        ("Shop-1.Internal", "shop-1.internal:9000"),
        ("fd00::1", "[fd00::1]:9000"),
        ("[fd00::1]", "[fd00::1]:9000"),
        ("[FD00:0::1]", "[fd00::1]:9000"),
        ("::ffff:10.0.0.7", "10.0.0.7:9000"),
        # The interface of a link-local address: httpx and aiohttp want it like this.
        ("fe80::1%Eth0", "[fe80::1%Eth0]:9000"),
    ],
)
def test_all_spellings_of_a_host_give_one_address(host: str, address: str) -> None:
    assert instance(host).address == address
    assert instance(host).url("/") == f"http://{address}/"


@pytest.mark.parametrize(
    ("path", "target"),
    [
        ("", "/"),
        ("orders", "/orders"),
        ("/orders/", "/orders/"),
        ("?page=2", "/?page=2"),
        ("orders?to=Köln&of=a b#top", "/orders?to=K%C3%B6ln&of=a%20b#top"),
        ("/a%20b/100%", "/a%20b/100%25"),
        ("/a\\b\n", "/a%5Cb%0A"),
        ("/total;v=1?q=[a,b]&at=12:30", "/total;v=1?q=[a,b]&at=12:30"),
    ],
)
def test_paths_become_valid_urls(path: str, target: str) -> None:
    url = instance().url(path)

    assert url == f"http://shop:9000{target}"
    assert URL(url).host == httpx.URL(url).host == "shop"


def test_no_path_leads_to_another_host() -> None:
    random = Random(7)
    for _ in range(2_000):
        path = "".join(
            random.choices("/\\?#%@:[]a0. \t\r\n\0ä€;=&", k=random.randint(0, 9))
        )
        url = instance().url(path)

        assert url.isascii()
        assert url.isprintable()
        for parsed in (URL(url), httpx.URL(url)):
            assert (parsed.host, parsed.port) == ("shop", 9000), path


@pytest.mark.parametrize(
    ("scheme", "port", "health_endpoint", "metadata"),
    [
        ("http", 9000, "", {}),
        ("http", 9000, "/health", {"tier": "web"}),
        ("https", 443, "", {}),
        ("https", 443, "/health", {}),
        ("http", 443, "http://shop:443/health", {}),
        ("https", 9000, "HTTPS://shop:9000/health", {}),
        ("https", 9000, "", {"scheme": "https"}),
        ("https", 9000, "", {"scheme": " HTTPS "}),
        ("http", 443, "https://shop:443/", {"scheme": "http"}),
        ("https", 9000, "", {"protocol": "https"}),
        ("http", 9000, "", {"protocol": "https", "scheme": "http"}),
        ("https", 9000, "", {"secure": True}),
        ("https", 9000, "", {"secure": "true"}),
        ("http", 443, "", {"secure": "False"}),
        ("https", 9000, "", {"secure": False, "scheme": "https"}),
        ("http", 9000, "", {"scheme": "grpc", "secure": ""}),
    ],
)
def test_scheme_comes_from_metadata_check_or_port(
    scheme: str, port: int, health_endpoint: str, metadata: dict[str, MetadataValue]
) -> None:
    one = instance(port=port, health_endpoint=health_endpoint, metadata=metadata)

    assert one.scheme == scheme
    assert one.url("/") == f"{scheme}://shop:{port}/"
    assert one.url("/live", scheme="wss") == f"wss://shop:{port}/live"


def test_instance_without_a_port_is_called_at_the_usual_one() -> None:
    one = Instance(service_id="x", host="fd00::7", port=0)

    assert (one.address, one.url("/up")) == ("[fd00::7]:0", "http://[fd00::7]/up")


def test_a_url_can_be_a_template() -> None:
    shop = instance("shop")

    assert shop.url("/a b/{id}").format(id=7) == "http://shop:9000/a%20b/7"
    assert shop.url("/users/%s?page=%d") % ("x", 2) == "http://shop:9000/users/x?page=2"
    assert shop.url('?q={"a":"5%s"}') == "http://shop:9000/?q=%7B%22a%22:%225%25s%22%7D"


@pytest.mark.parametrize(
    "copied",
    [
        lambda one: Instance(**json.loads(msgspec.json.encode(one))),
        lambda one: Instance(**asdict(one)),
        lambda one: replace(instance("other"), **asdict(one)),
        lambda one: msgspec.convert(msgspec.to_builtins(one), Instance),
        lambda one: pickle.loads(pickle.dumps(one)),
        copy.deepcopy,
    ],
)
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_instance_can_be_made_from_its_own_fields(
    copied: Callable[[Instance], Instance], scheme: str
) -> None:
    listed = {"service_id": "x", "host": "shop", "port": 8443, "scheme": scheme}
    one = msgspec.convert(listed, Instance)

    assert copied(one).url() == f"{scheme}://shop:8443/"
    assert msgspec.json.encode(copied(one)) == msgspec.json.encode(one)


def test_only_a_scheme_that_the_port_does_not_imply_outlasts_a_new_port() -> None:
    implied = Instance(service_id="x", host="shop", port=443, scheme="https")
    reported = Instance(service_id="x", host="shop", port=8443, scheme="https")

    assert implied == Instance(service_id="x", host="shop", port=443)
    assert replace(implied, port=80).scheme == "http"
    assert replace(reported, port=80).scheme == "https"


def test_scheme_is_one_field_with_the_names_of_version_0_6() -> None:
    one = Instance(service_id="x", host="shop", port=8443, scheme="https")

    assert one == Instance(service_id="x", host="shop", port=8443, _scheme="https")
    assert list(msgspec.to_builtins(one))[-2:] == ["held_back", "scheme"]
    assert list(asdict(one))[-2:] == ["held_back", "_scheme"]
    assert astuple(one)[-2:] == (False, "https")
    assert pickle.dumps(one).count(b"scheme") == 1
