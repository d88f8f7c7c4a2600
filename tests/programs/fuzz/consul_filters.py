"""The option ``filter`` of Consul's reads: it is parsed, and applied to a document."""

from registry.protocols.consul.reading import documents
from registry.protocols.consul.reading.entries import entry_at
from registry.protocols.consul.reading.filtering.expressions import parse_filter
from registry.protocols.consul.reading.filtering.selectors import SERVICE_HEALTH
from tests.support.catalog_driver import KEY, CatalogDriver

SAMPLES = (
    b'Service.Meta["a.b"] == "x\\n" or not (a in Service.Tags and Service.Port != 80)',
    b"Checks.Status != passing and Node.Meta is not empty or Checks is empty",
    b"Service.ID matches `(?i)^(web|db)?-[0-9a-f]+\\.\\w*$` and Node.Node contains 1",
    b"Service.TaggedAddresses.lan.Port == 1 or Service.Connect.Native == true",
)


def _document() -> documents.Document:
    driver = CatalogDriver()
    driver.register("web-1", tags=("a",))
    entry = entry_at(driver.catalog, KEY)
    assert entry is not None
    return documents.service_health(entry, "dc1")


_DOCUMENT = _document()


def read(data: bytes) -> None:
    """Raises InvalidField, and only while it parses."""
    wanted = parse_filter(data.decode(errors="replace"), SERVICE_HEALTH)
    assert wanted.matches(_DOCUMENT) in (True, False)
