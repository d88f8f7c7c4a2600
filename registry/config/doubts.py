"""Finds settings that are allowed, but probably not what was meant. Pure."""

from collections.abc import Mapping
from urllib.parse import urlsplit

from registry.addresses import is_wildcard
from registry.config.env_values import is_quoted
from registry.config.settings import Config
from registry.config.table import default_of, value_of
from registry.texts.placeholders import placeholder_in


def find_doubts(config: Config, origins: Mapping[str, str]) -> list[str]:
    """Describe settings that are allowed, but probably not meant.

    ``origins`` holds the settings that were given.
    """
    check = config.health_check
    timeout = "health_check.timeout_seconds"
    ca_file = "health_check.tls_ca_file"
    doubts: list[str] = []
    # No warning if the timeout is the default: only the interval was chosen then.
    if timeout in origins and check.timeout_seconds > check.interval_seconds:
        doubts.append(
            f"{timeout} ({origins[timeout]}) = {check.timeout_seconds:g} is longer than"
            f" health_check.interval_seconds = {check.interval_seconds:g}: a check ends"
            " when the next one is due"
        )
    if check.tls_ca_file and not check.tls_verify:
        doubts.append(
            f"{ca_file} ({origins.get(ca_file, 'default')}) has no effect while"
            " health_check.tls_verify is false"
        )
    if (where := config.cluster.advertise) and is_wildcard(
        urlsplit(where).hostname or ""
    ):
        doubts.append(
            f"cluster.advertise ({origins.get('cluster.advertise', 'derived')}) ="
            f" {where}: nobody can call that address; name the host of this replica"
        )
    if config.dns.bind_address is None:
        doubts += [
            f"{name} ({origins[name]}) has no effect without SERVICE_REGISTRY_DNS_BIND"
            for name in ("dns.zone", "dns.ttl_seconds")
            if value_of(config, name) != default_of(name) and name in origins
        ]
    password = config.hana.password
    # Others, such as $ecret, may be passwords.
    if password.startswith(("$(", "${")) and placeholder_in(password) == password:
        doubts.append(
            f"hana.password ({origins['hana.password']}) is the name of a variable,"
            " which should have been replaced by the password"
        )
    if "\n" in password:
        doubts.append(
            f"hana.password ({origins['hana.password']}) has more than one line, and"
            " all of them count"
        )
    if is_quoted(password):
        doubts.append(
            f"hana.password ({origins['hana.password']}) is in quotes, and they count"
            " as part of it: docker and Kubernetes keep those of env files"
        )
    return doubts
