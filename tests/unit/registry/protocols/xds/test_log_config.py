"""The labels of endpoints, by which Envoy's reports name an instance."""

from types import SimpleNamespace

from registry.protocols.xds.log_config import label_of


def test_remote_instance_is_named_by_its_id_as_its_address_may_be_ours() -> None:
    one = {"name": "shop", "host": "fd00::a", "port": 80, "service_id": "one@west"}
    assert label_of(SimpleNamespace(**one, datacenter="")) == "shop [fd00::a]:80"
    assert label_of(SimpleNamespace(**one, datacenter="west")) == "shop one@west"
