"""Finds the setting that a misspelled name was meant to be. Does no I/O.

In the configuration file, other spellings of a name are accepted, such as
``healthCheck.intervalSeconds``. In the environment, another spelling is ignored with a
warning, as the variable may belong to another program.

People derive variable names from the names in the configuration file or from other
software, and sometimes mistype the names. ``SERVICE_REGISTRY_`` is our own prefix, so
we warn of every unknown name that has it. The variables that we took over from this
product's predecessor have no prefix, so they are hard to tell from the hundreds of
variables of other programs. We therefore warn of a name without the prefix only if it
begins like one of ours and has a similar ending: ``HEALTH_CHECK_FAILURE_THRESHOLD``,
``HANA_PASWORD``.
"""

import difflib
import re
from collections.abc import Iterator, Mapping

from registry.config.table import BY_ALIAS, BY_ENV, BY_NAME, SECTIONS, SETTINGS, Setting
from registry.support.parsing.spelling import Names

ENV_PREFIX = "SERVICE_REGISTRY_"
# Settings of clients, which a replica ignores.
OTHER_ENV: frozenset[str] = frozenset(
    {
        "SERVICE_REGISTRY_URL",
        "SERVICE_REGISTRY_TOKEN",
        "SERVICE_REGISTRY_TOKEN_FILE",
        "SERVICE_REGISTRY_CA_FILE",
        "SERVICE_REGISTRY_CALLER",
        "SERVICE_REGISTRY_LEARN_REPLICAS",
        "SERVICE_REGISTRY_REGISTER",
        "SERVICE_REGISTRY_PROXY_ACCESS_LOG",
        "SERVICE_REGISTRY_PROXY_CACHE_DIR",
        "SERVICE_REGISTRY_PROXY_CACHE_MAX_AGE",
        "SERVICE_REGISTRY_PROXY_GRACE",
        "SERVICE_REGISTRY_PROXY_HTTP",
        "SERVICE_REGISTRY_PROXY_INSTANCE_CA_FILE",
        "SERVICE_REGISTRY_PROXY_MAX_CONNECTIONS",
        "SERVICE_REGISTRY_PROXY_NO_CACHE",
        "SERVICE_REGISTRY_PROXY_SERVICE",
        "SERVICE_REGISTRY_PROXY_TCP",
        "SERVICE_REGISTRY_PROXY_TIMEOUT",
        "SERVICE_REGISTRY_PROXY_TRACE",
        "SERVICE_REGISTRY_PROXY_ZONE",
        # `registry lock` and `registry run` set these variables for the programs that
        # they start.
        "SERVICE_REGISTRY_LOCK_NAME",
        "SERVICE_REGISTRY_LOCK_FENCE",
        "SERVICE_REGISTRY_PROXY",
        "SERVICE_REGISTRY_ROLE_FILE",
    }
)
KNOWN: frozenset[str] = OTHER_ENV | set(BY_ENV)
_CLIENTS_FILE = "SERVICE_REGISTRY_TOKEN_FILE"
_REPLICAS_FILE = "SERVICE_REGISTRY_TOKENS_FILE"
# People may guess a variable's name from other programs, and write
# SERVICE_REGISTRY_PORT, for example. This maps the ending of each such name to the
# setting that we suggest instead.
_OTHER_WORDS = {
    "ADDR": "SERVICE_REGISTRY_BIND",
    "CONFIG": "the option --config",
    "CONFIG_FILE": "the option --config",
    "DNS_DOMAIN": "SERVICE_REGISTRY_DNS_ZONE",
    "DNS_PORT": "SERVICE_REGISTRY_DNS_BIND",
    "GRPC_PORT": "SERVICE_REGISTRY_XDS_BIND",
    "HOST": "SERVICE_REGISTRY_BIND",
    "HTTP_PORT": "SERVICE_REGISTRY_BIND",
    "LISTEN": "SERVICE_REGISTRY_BIND",
    "PORT": "SERVICE_REGISTRY_BIND",
    "TTL": "SERVICE_TTL",
    "XDS_PORT": "SERVICE_REGISTRY_XDS_BIND",
}
# How similar a name must be to one of our variable names to count as a typo, on
# difflib's scale from 0 to 1. There is one threshold for the prefix, and one for the
# rest of the name.
_SIMILAR_PREFIX = 0.9
_SIMILAR_END = 0.8
_MAX_COMPARED_CHARS = 64
# Variables that begin with this word get no warning. Container images set
# HEALTHCHECK_INTERVAL and the like for their own scripts.
_DOCKERS_WORD = "HEALTHCHECK"
_SEPARATORS = re.compile(r"[^A-Za-z0-9]+")

_KEYS = Names(BY_NAME)
_SECTIONS = Names(SECTIONS)
# Further names, used only for "did you mean" suggestions.
_OTHER_KEYS = Names(
    [*BY_NAME, *SECTIONS],
    also={s.name.rpartition(".")[2]: s.name for s in SETTINGS}
    | {s.env: s.name for s in SETTINGS if s.env},
)

# Kubernetes sets these variables for each Service, in all pods of its namespace.
# Docker's --link sets some of them, too.
_LINK = re.compile(r"\w+_PORT_[0-9]+_(TCP|UDP|SCTP)(_(PROTO|PORT|ADDR))?")
_LINK_TO_SERVICE = re.compile(r"(\w+)_SERVICE_(HOST|PORT(_\w+)?)")


def setting_of(key: str) -> Setting | None:
    """Return the setting for a dotted key of the configuration file."""
    return BY_NAME.get(key) or BY_ALIAS.get(key) or BY_NAME.get(_KEYS.meant(key) or "")


def section_of(key: str) -> str:
    """Return the section for a key of the configuration file; '' if there is none."""
    return _SECTIONS.meant(key) or ""


def meant_key(key: str) -> str:
    """Return the setting that an unknown name probably means, or ''."""
    return _OTHER_KEYS.meant(key) or _OTHER_KEYS.nearest(key) or ""


def is_comment(key: str) -> bool:
    """True for a JSON key such as ``_comment`` or ``$schema``.

    These keys are meant for people or editors.
    """
    return key.rpartition(".")[2].startswith(("_", "$", "#", "//"))


def unknown_names(environ: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield each unknown variable that was meant for us, with the correct name.

    The correct name is empty if we cannot tell which setting was meant. For a setting
    that has no variable, the correct name is the setting's name in the configuration
    file.
    """
    # Warn if the path of the replica's tokens file is in SERVICE_REGISTRY_TOKEN_FILE,
    # which is for clients, instead of SERVICE_REGISTRY_TOKENS_FILE. With this easy
    # mistake, the replica would have no tokens, and its API would be open to everyone.
    is_replicas = environ.get(_CLIENTS_FILE, "").strip(" \"'").endswith(".toml")
    if is_replicas and not environ.get(_REPLICAS_FILE):
        yield _CLIENTS_FILE, _REPLICAS_FILE
    for name in sorted(environ):
        if name in KNOWN or not environ[name].strip() or is_service_link(name, environ):
            continue
        words = [word for word in _SEPARATORS.split(name) if word]
        rest = _after_our_prefix(words)
        if rest:
            yield name, _OURS.meant(rest) or _OURS.nearest(rest) or ""
            continue
        if words[:1] == [_DOCKERS_WORD]:
            continue
        meant = _mistyped("".join(words).lower(), environ)
        if meant and not environ.get(meant, "").strip():
            yield name, meant


def is_service_link(name: str, environ: Mapping[str, str]) -> bool:
    """True for a variable that Kubernetes sets automatically for each Service."""
    if name.endswith("_PORT") and environ[name].startswith(
        ("tcp://", "udp://", "sctp://")
    ):
        return True
    if service := _LINK_TO_SERVICE.fullmatch(name):
        return {f"{service[1]}_SERVICE_HOST", f"{service[1]}_SERVICE_PORT"} <= set(
            environ
        )
    return _LINK.fullmatch(name) is not None


def _after_our_prefix(words: list[str]) -> str:
    """Return what follows the prefix SERVICE_REGISTRY, which may be mistyped."""
    for count in (1, 2):
        prefix = "".join(words[:count]).lower()[:_MAX_COMPARED_CHARS]
        alike = difflib.SequenceMatcher(None, prefix, "serviceregistry", autojunk=False)
        if alike.ratio() >= _SIMILAR_PREFIX:
            return "_".join(words[count:])
    return ""


def _mistyped(letters: str, environ: Mapping[str, str]) -> str:
    """Return the setting that an unprefixed name probably means, or ''."""
    for beginning, ends in _WITHOUT_PREFIX.items():
        end = letters.removeprefix(beginning)
        if end == letters or len(end) > _MAX_COMPARED_CHARS:
            continue
        # A variable such as HANA_USER or HANA_HOST may belong to another program that
        # connects to SAP HANA. So suspect a typo only if the name begins with
        # HANA_ODATA, or if HANA_ODATA_URL is set.
        if beginning == "hana" and not (
            end.startswith("odata") or environ.get("HANA_ODATA_URL")
        ):
            continue
        found = difflib.get_close_matches(end, ends, n=1, cutoff=_SIMILAR_END)
        # Never suggest HANA_SERVICE_KEY_FILE. The user may have set the similar
        # variable HANA_SERVICE_KEY for another program.
        if found and ends[found[0]] != "HANA_SERVICE_KEY_FILE":
            return ends[found[0]]
    return ""


def _advice(setting: Setting) -> str:
    return setting.env or f"{setting.name} in the JSON file"


def _key(setting: Setting) -> str:
    """Return a setting's dotted name in the style of an environment variable."""
    return setting.name.upper().replace(".", "_")


def _ends(beginning: str, also: dict[str, str]) -> dict[str, str]:
    """Return a table for the variable names that start with ``beginning``.

    Each dict key is the ending of such a name, in lower case and without underscores.
    Its value is the setting to suggest. For example, with the beginning "hana", the
    ending "odataurl" maps to HANA_ODATA_URL.
    """
    known = {s.env: s.env for s in SETTINGS} | {_key(s): _advice(s) for s in SETTINGS}
    letters = {name.replace("_", "").lower(): advice for name, advice in known.items()}
    return also | {
        name.removeprefix(beginning): advice
        for name, advice in letters.items()
        if name.startswith(beginning)
    }


_OURS = Names(
    [],
    also={s.name.rpartition(".")[2]: _advice(s) for s in SETTINGS}
    | _OTHER_WORDS
    | {_key(s): _advice(s) for s in SETTINGS}
    | {name.removeprefix(ENV_PREFIX): name for name in KNOWN},
)
_WITHOUT_PREFIX = {
    "healthcheck": _ends("healthcheck", {"retries": "HEALTH_CHECK_FAILURES"}),
    "servicettl": _ends("servicettl", {}),
    "hana": _ends("hana", {"user": "HANA_USERNAME", "pwd": "HANA_PASSWORD"}),
}
