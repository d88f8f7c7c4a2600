"""JSON and XML, as Netflix's server writes them. No I/O.

The sources are ``EurekaJacksonCodec`` and ``Converters`` of Netflix's eureka-client.
"""

import re
from collections.abc import Iterator, Mapping
from functools import lru_cache
from math import ceil
from typing import Any, Protocol

import orjson

from registry.discovery.reads import as_text
from registry.model import Registration
from registry.protocols.eureka.reading.entries import Mirrored, described
from registry.protocols.eureka.reading.lists import (
    Application,
    ApplicationList,
    DeltaAction,
    Run,
    parts,
)
from registry.protocols.eureka.stored import ANNOTATION, EurekaStatus, Original
from registry.support.names.labels import labels_of
from registry.support.wording.redaction import redact_url

# The lease shown for a registration without a TTL: the largest of Java's integers.
ENDLESS_S = 2**31 - 1
_EMPTY_MAP = {"@class": "java.util.Collections$EmptyMap"}

_ESCAPES = {"&": "&amp;", "<": "&lt;", ">": "&gt;", "\r": "&#xd;"}
# The characters to escape, and those that XML 1.0 cannot hold in any form.
_ESCAPED = re.compile("[&<>\x00-\x08\x0b-\x1f\ud800-\udfff\ufffe\uffff]")
# Letters that every XML parser accepts in a name: Latin, Cyrillic, kana and Chinese.
_LETTERS = (
    "A-Za-z\xc0-\xd6\xd8-\xf6\xf8-\xff\u0410-\u044f\u3041-\u3094\u30a1-\u30fa"
    "\u4e00-\u9fa5"
)
_ESCAPED_IN_NAME = re.compile(f"^[^{_LETTERS}]|[^{_LETTERS}0-9.-]")


class Format(Protocol):
    """Renders the parts of a document as JSON or as XML.

    The method ``instance`` renders one instance. ``kept`` does the same, but caches the
    result in the entry. Both leave the instance's JSON object or XML element open.
    Append the result of ``instance_end`` to close it. That also adds the field
    ``actionType``, such as ADDED or DELETED.
    """

    content_type: str
    separator: bytes
    application_end: bytes
    applications_end: bytes

    def instance(self, entry: Mirrored, heartbeat_ms: int) -> bytes: ...
    def kept(self, entry: Mirrored) -> bytes: ...
    def instance_end(self, action: DeltaAction) -> bytes: ...
    def application(self, app: str) -> bytes: ...
    def applications(self, version: int, hashcode: str) -> bytes: ...
    def root(self, name: str) -> tuple[bytes, bytes]: ...


class _Json:
    content_type = "application/json"
    separator = b","
    application_end = b"]}"
    applications_end = b"]}}"

    def instance(self, entry: Mirrored, heartbeat_ms: int) -> bytes:
        return orjson.dumps(_fields(entry, heartbeat_ms, "overriddenStatus"))[:-1]

    def kept(self, entry: Mirrored) -> bytes:
        if not entry.json:
            entry.json = self.instance(entry, entry.sighting.instance.last_heartbeat_ms)
        return entry.json

    def instance_end(self, action: DeltaAction) -> bytes:
        return f',"actionType":"{action}"}}'.encode()

    def application(self, app: str) -> bytes:
        return b'{"name":%b,"instance":[' % orjson.dumps(app)

    def applications(self, version: int, hashcode: str) -> bytes:
        return (
            f'{{"applications":{{"versions__delta":"{version}",'
            f'"apps__hashcode":"{hashcode}","application":['
        ).encode()

    def root(self, name: str) -> tuple[bytes, bytes]:
        return f'{{"{name}":'.encode(), b"}"


class _Xml:
    content_type = "application/xml"
    separator = b""
    application_end = b"</application>"
    applications_end = b"</applications>"

    def instance(self, entry: Mirrored, heartbeat_ms: int) -> bytes:
        fields = _fields(entry, heartbeat_ms, "overriddenstatus")
        return f"<instance>{_elements(fields)}".encode()

    def kept(self, entry: Mirrored) -> bytes:
        if not entry.xml:
            entry.xml = self.instance(entry, entry.sighting.instance.last_heartbeat_ms)
        return entry.xml

    def instance_end(self, action: DeltaAction) -> bytes:
        return f"<actionType>{action}</actionType></instance>".encode()

    def application(self, app: str) -> bytes:
        return f"<application><name>{_text(app)}</name>".encode()

    def applications(self, version: int, hashcode: str) -> bytes:
        return (
            f"<applications><versions__delta>{version}</versions__delta>"
            f"<apps__hashcode>{hashcode}</apps__hashcode>"
        ).encode()

    def root(self, name: str) -> tuple[bytes, bytes]:
        return b"", b""


JSON: Format = _Json()
XML: Format = _Xml()


def instance_document(form: Format, entry: Mirrored, heartbeat_ms: int) -> bytes:
    """Return the response body for one instance."""
    start, end = form.root("instance")
    text = form.instance(entry, heartbeat_ms)
    return start + text + form.instance_end(DeltaAction.ADDED) + end


def application_document(form: Format, application: Application) -> Iterator[bytes]:
    """Return the response body for one application, in small parts."""
    start, end = form.root("application")
    yield start
    yield from _application(form, *application)
    yield end


def applications_document(form: Format, listing: ApplicationList) -> Iterator[bytes]:
    """Return a list or a delta, in small parts."""
    yield form.applications(listing.version, listing.hashcode)
    separator = b""
    for app, runs in listing.applications:
        yield separator
        yield from _application(form, app, runs)
        separator = form.separator
    yield form.applications_end


def _application(form: Format, app: str, runs: list[Run]) -> Iterator[bytes]:
    yield form.application(app)
    separator = b""
    for action, entries in runs:
        end = form.instance_end(action)
        for part in parts(entries):
            yield separator + (end + form.separator).join(map(form.kept, part)) + end
            separator = form.separator
    yield form.application_end


def _fields(entry: Mirrored, heartbeat_ms: int, overridden: str) -> dict[str, Any]:
    """Return an instance's fields as in JSON, where "@" marks an XML attribute."""
    instance = entry.sighting.instance
    registration = instance.registration
    said = described(registration)
    registered_ms = registration.registered_at_ms
    optional = {
        "appGroupName": said.app_group_name,
        **{field: redact_url(url) for field, url in said.urls.items()},
        "vipAddress": entry.names.vips,
        "secureVipAddress": entry.names.secure_vips,
        "asgName": said.asg_name,
    }
    duration_s = said.duration_s or ceil(registration.ttl_seconds)
    is_up = entry.status is EurekaStatus.UP
    return {
        "instanceId": said.instance_id,
        "hostName": said.host_name,
        "app": entry.names.identity[0],
        "ipAddr": said.ip_address or registration.host,
        **({"sid": said.sid} if said.sid else {}),
        "status": entry.status.value,
        overridden: (entry.sighting.override or EurekaStatus.UNKNOWN).value,
        "port": _port(said.port, is_enabled=said.is_port_enabled),
        "securePort": _port(said.secure_port, is_enabled=said.is_secure_port_enabled),
        "countryId": said.country_id,
        "dataCenterInfo": _data_center(said),
        "leaseInfo": {
            "renewalIntervalInSecs": said.renewal_interval_s,
            "durationInSecs": duration_s or ENDLESS_S,
            "registrationTimestamp": registered_ms,
            "lastRenewalTimestamp": heartbeat_ms,
            "evictionTimestamp": 0,
            "serviceUpTimestamp": instance.since_ms if is_up else 0,
        },
        "metadata": _metadata(registration, said) or _EMPTY_MAP,
        **{name: text for name, text in optional.items() if text},
        "isCoordinatingDiscoveryServer": "false",
        "lastUpdatedTimestamp": str(entry.sighting.changed_ms),
        "lastDirtyTimestamp": str(said.last_dirty_ms or registered_ms),
    }


def _port(number: int, *, is_enabled: bool) -> dict[str, object]:
    return {"$": number, "@enabled": "true" if is_enabled else "false"}


def _data_center(said: Original) -> dict[str, object]:
    """Return ``dataCenterInfo``, using only classes and names that Eureka knows.

    With any other class or name, a Java client fails to parse the whole list.
    """
    if said.data_center_name == "Amazon":
        return {
            "@class": "com.netflix.appinfo.AmazonInfo",
            "name": "Amazon",
            "metadata": _Texts(said.data_center_metadata),
        }
    return {
        "@class": "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo",
        "name": "Netflix" if said.data_center_name == "Netflix" else "MyOwn",
    }


class _Texts(dict[str, str]):
    """A map with user-defined keys, in which "@" and "$" have no special meaning."""


def _metadata(registration: Registration, said: Original) -> _Texts:
    texts = _Texts({k: as_text(value) for k, value in registration.metadata.items()})
    texts.update(said.more_metadata)
    if all(key != ANNOTATION for key, _ in registration.annotations):
        # Spring's load balancer reads the zone and the weight from the metadata.
        weight = "" if registration.weight == 1 else str(registration.weight)
        own = {"zone": registration.zone, "weight": weight, **labels_of(registration)}
        texts.update({key: text for key, text in own.items() if text})
    return texts


def _elements(fields: Mapping[str, Any]) -> str:
    found = []
    for name, value in fields.items():
        attribute = ""
        if isinstance(value, str):
            if name[0] == "@":
                continue
            content = _text(value)
        elif isinstance(value, int):
            content = str(value)
        elif isinstance(value, _Texts):
            pairs = [(_name(key), _text(text)) for key, text in value.items() if key]
            content = "".join([f"<{key}>{text}</{key}>" for key, text in pairs])
        elif "$" in value:
            attribute, content = f' enabled="{value["@enabled"]}"', value["$"]
        else:
            attribute = f' class="{value["@class"]}"' if "@class" in value else ""
            content = _elements(value)
        found.append(f"<{name}{attribute}>{content}</{name}>")
    return "".join(found)


def _text(text: str) -> str:
    return _ESCAPED.sub(_escaped, text)


def _escaped(found: re.Match[str]) -> str:
    return _ESCAPES.get(found[0], "\ufffd")


@lru_cache(1_024)
def _name(key: str) -> str:
    """Escape a metadata key as an XML name, like XStream's ``XmlFriendlyNameCoder``.

    Unlike XStream, we also escape colons, because other XML parsers would take the text
    before a colon for an unknown namespace.
    """
    return _ESCAPED_IN_NAME.sub(_escaped_in_name, key)


def _escaped_in_name(found: re.Match[str]) -> str:
    units = found[0].encode("utf-16-be", "surrogatepass").hex(" ", 2).split()
    return {"_": "__", "$": "_-"}.get(found[0]) or "".join(f"_.{u}" for u in units)
