"""Chooses the log sink from the HANA settings, and validates them. Does no I/O."""

import re
from urllib.parse import urlsplit

from registry.config.settings import HanaConfig
from registry.support.names.addresses import is_loopback

_BY_SCHEME = {"file": "jsonl", "hana": "hdbcli", "hdbsql": "hdbcli"}
# Databases of SAP HANA Cloud, which speak SQL and not OData.
_DATABASES = ".hanacloud.ondemand.com"
_TABLE = re.compile(r"([A-Za-z_][A-Za-z0-9_#$]*\.)?[A-Za-z_][A-Za-z0-9_#$]*")
_SCHEMES = {"odata": ("http", "https"), "jsonl": ("file",)}


def transport_of(hana: HanaConfig) -> str:
    """Return the transport for logs (a key of SINKS); empty if no logs are sent."""
    if not hana.odata_url or hana.transport == "off":
        return ""
    if hana.transport != "auto":
        return hana.transport
    parts = urlsplit(hana.odata_url)
    if (parts.hostname or "").endswith(_DATABASES) and not parts.path:
        return "hdbcli"
    return _BY_SCHEME.get(parts.scheme, "odata")


def mistakes(hana: HanaConfig) -> list[str]:
    """Describe the first mistake that would prevent logs from being sent."""
    transport = transport_of(hana)
    if not transport:
        return []
    parts = urlsplit(hana.odata_url)
    schemes = _SCHEMES.get(transport, ())
    if schemes and parts.scheme not in schemes:
        wanted = " or ".join(f"{scheme}://" for scheme in schemes)
        return [f"HANA_TRANSPORT={transport} needs a HANA_ODATA_URL with {wanted}"]
    if transport == "jsonl":
        return []
    has_password = hana.password or hana.password_file
    if hana.service_key_file and (hana.username or has_password):
        return [
            "HANA_SERVICE_KEY_FILE holds the login: remove HANA_USERNAME, HANA_PASSWORD"
            " and HANA_PASSWORD_FILE"
        ]
    if not (hana.service_key_file or (hana.username and has_password)):
        return [
            "HANA_ODATA_URL is given, so HANA_USERNAME and HANA_PASSWORD"
            " (or HANA_PASSWORD_FILE) are needed, or else HANA_SERVICE_KEY_FILE"
        ]
    if transport == "odata" and not parts.path.strip("/"):
        return [
            "HANA_ODATA_URL names no entity set, as https://HOST/odata/v4/logs/LogEvents"
            " does (a database itself: hdbsql://HOST:PORT)"
        ]
    if transport == "hdbcli" and not is_table(parts.path):
        return [f"HANA_ODATA_URL: {parts.path} must name a table, such as /LOGS.T"]
    if is_refused_plaintext(hana.odata_url, hana):
        secret = "the login" if hana.service_key_file else "HANA_PASSWORD"
        return [
            f"HANA_ODATA_URL begins with http://, so {secret} would be sent"
            " unencrypted: use https://, or set HANA_ALLOW_PLAINTEXT=1"
        ]
    return []


def is_refused_plaintext(url: str, hana: HanaConfig) -> bool:
    """True if a secret would go to another machine in plaintext, without an opt-in."""
    parts = urlsplit(url)
    is_open = parts.scheme == "http" and not is_loopback(parts.hostname or "")
    return is_open and not hana.allow_plaintext


def is_table(path: str) -> bool:
    """True if a URL's path is empty or a valid table name."""
    return not path.strip("/") or bool(_TABLE.fullmatch(path.strip("/")))
