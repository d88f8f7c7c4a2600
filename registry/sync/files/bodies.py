"""Validates a file's ``POST /register`` body with the server's parser. No I/O.

The server must accept what older versions accepted, so it only warns about a health
check that it cannot run, and ignores unknown fields. In a file, both mistakes are
errors.
"""

import re
from typing import Any

import orjson

from registry.health.probes import PROBES
from registry.http.reading.known_fields import MAX_SHOWN_CHARS
from registry.http.warnings import Warn
from registry.protocols.registrations import check_list, checks, registration
from registry.support.names.addresses import is_loopback, is_wildcard
from registry.support.parsing.spelling import Names
from registry.wire.fields import invalid, other_words

Body = dict[str, Any]

NO_HOST = "is missing: add it, or give the address of this machine with --host"
STAYS = "has no effect: an instance stays as long as its file defines it"

_FIELDS = Names(field.name for field in registration.FIELDS)
_OTHER_WORDS = Names((), other_words(registration.FIELDS))
_TARGETS = ("http", "https", "tcp", "grpc", "http_get", "tcp_socket")
_IN_CHECK = Names(
    (*checks.FIELDS, "host", "port"),
    other_words(checks.ROWS) | dict.fromkeys(_TARGETS, "kind"),
)
_IN_CHECKS = Names(check_list.SCHEMA["items"]["properties"])
# Matches the harmless warnings of the server's parser. Any other warning means that a
# part of the body was ignored, and is treated as an error.
_HARMLESS = re.compile(r"check was read as .*\}$|weight 0 means|\S+ was changed to its")
_FIELD_IN_WARNING = re.compile(
    r"(?:checks\S* does not count(?::|, as) (?=checks))?(\S+) (.*)"
)


def checked(sent: Body, machine: str, warn: Warn) -> Body:
    """Return the body with the documented spellings. Raises InvalidField."""
    body = _renamed(sent, _FIELDS)
    # Use the machine's address only if the field is absent. An empty host is refused
    # below: it is probably a variable that was not set.
    if "host" not in body:
        if not machine:
            raise invalid("host", NO_HOST)
        body["host"] = machine
    if body.pop("ttl_seconds", None) not in (None, 0, "0"):
        warn(f"ttl_seconds {STAYS}")
    if isinstance(body.get("check"), dict):
        _renamed(body["check"], _IN_CHECK, "check.")
    if isinstance(body.get("checks"), list):
        body["checks"] = [
            _named_check(one, f"checks[{index}].", machine or body["host"], warn)
            for index, one in enumerate(body["checks"])
        ]
    warnings: list[str] = []
    request = registration.parse(orjson.dumps(body), warnings.append)
    if request.has_lenient_check:
        raise invalid(
            "check",
            "must be an http, tcp or grpc check of the instance's own host and port;"
            " `checks` can probe another port",
        )
    for text in warnings:
        if not _HARMLESS.match(text):
            found = _FIELD_IN_WARNING.match(text)
            raise invalid(*found.groups()) if found else invalid("body", text)
    if request.check is not None:
        if request.check.kind not in PROBES:
            raise invalid("check.kind", f"must be one of {', '.join(PROBES)}")
        if request.health_endpoint not in ("", request.check.path):
            raise invalid(
                "health_endpoint", "does not count beside check: use `checks`"
            )
        body["check"] = checks.fields_of(request.check, request.host)
    if request.service_id:
        body["service_id"] = request.service_id
    return body | {"name": request.name, "host": request.host, "port": request.port}


def _named_check(sent: object, path: str, machine: object, warn: Warn) -> object:
    if not isinstance(sent, dict):
        return sent
    check = _renamed(sent, _IN_CHECKS, path)
    if check.pop("remove_after_seconds", None):
        warn(f"{path}remove_after_seconds {STAYS}")
    host = check.get("host")
    if host and isinstance(host, str) and (is_loopback(host) or is_wildcard(host)):
        # With a loopback address, a replica would probe its own machine.
        check["host"] = machine
    return check


def _renamed(sent: Body, names: Names, path: str = "") -> Body:
    found: Body = {}
    for key, value in sent.items():
        shown = path + key[:MAX_SHOWN_CHARS]
        if (meant := names.meant(key)) is None:
            likely = (not path and _OTHER_WORDS.meant(key)) or names.nearest(key)
            advice = "a check is of the kind http, tcp or grpc"
            advice = advice if path else "your own fields belong into metadata"
            advice = f"did you mean {likely}?" if likely else advice
            raise invalid(shown, f"is an unknown field: {advice}")
        if meant in found:
            raise invalid(shown, f"sets {path}{meant} a second time")
        found[meant] = value
    return found
