"""Asks the replicas where they serve xDS, and checks if Envoy's calls can work."""

from http.client import HTTPResponse
from urllib.parse import urlsplit

from registry.client.asking import plain_http
from registry.client.asking.addresses import path_of
from registry.commands.asking.all_replicas import cluster_state
from registry.commands.asking.replicas import ask
from registry.commands.connect.envoy.settings import Replicas
from registry.commands.failures import CommandFailed
from registry.commands.printing.output import note
from registry.config.settings import Address
from registry.http.access.grants import EVERY, Grant, Permission
from registry.selection.defaults import DEFAULTS_HEADER, Defaults
from registry.support.names.addresses import is_wildcard
from registry.wire.cluster import Access
from registry.wire.versions import is_before_0_5


def find_replicas(urls: list[str], *, has_certificate: bool) -> Replicas:
    """Return the members that serve xDS. Raises CommandFailed if Envoy can use none."""
    state = cluster_state(urls)
    serving = [status.xds for status in state.all_statuses if status.xds]
    if not serving:
        if any(is_before_0_5(status.schema) for status in state.statuses):
            raise CommandFailed(
                "replicas before 0.5.0 do not say where they serve xDS: give --xds"
                " HOST:PORT"
            )
        raise CommandFailed(
            "no replica says that it serves xDS: set SERVICE_REGISTRY_XDS_BIND, or use"
            " `registry dev --xds`"
        )
    if not has_certificate and any(xds.needs_certificate for xds in serving):
        raise CommandFailed("the replicas' xDS port needs --client-certificate")
    # Use the advertised hosts: --url may be a load balancer or a tunnel that does not
    # forward xDS.
    advertised = {one.node_id: one.http for _, one in state.views if one.http}
    addresses = set()
    # Also accept certificates for the hosts in --url, because the replicas'
    # certificates may name only those hosts.
    names = {urlsplit(url).hostname or "" for url in urls if url.startswith("https:")}
    for replica in state.replicas:
        host = urlsplit(advertised.get(replica.node_id, replica.url)).hostname
        xds = replica.status.xds if replica.status else serving[0]
        if not host or not xds:
            note(f"Warning: left out replica {replica.node_id}: it has no xDS address")
            continue
        if replica.status is None:
            note(f"Warning: no answer from {replica.node_id}; assuming port {xds.port}")
        is_bound = replica.status is not None and not is_wildcard(xds.host)
        addresses.add(Address(xds.host if is_bound else host, xds.port))
        names.add(host)
    has_tls = any(xds.tls for xds in serving)
    return Replicas(sorted(addresses), sorted(names) if has_tls else [])


def check_permissions(urls: list[str], services: list[str]) -> None:
    """Raise CommandFailed if the token may not discover these services.

    An empty list means all services.
    """
    access = ask(urls, "GET", "/access", has="tokens").read(Access)
    if not access.tokens:
        return
    if access.admin:
        note("Warning: this is an administrator's token; give Envoy its own")
        return
    permissions = {
        Permission.DISCOVER: (*access.discover,),
        Permission.REPORT: (*access.report,),
    }
    grant = Grant(access.client, permissions)
    for service in services or [EVERY]:
        if not grant.allows(Permission.DISCOVER, service):
            raise CommandFailed(f"Envoy's token needs the right --discover '{service}'")
        if not grant.allows(Permission.REPORT, service):
            note(
                f"Warning: the token lacks the right --report '{service}', which"
                " breakers and canaries need"
            )


def check_instances(urls: list[str], service: str) -> None:
    """Warn if a service has no healthy instance, as its name may be misspelled."""
    if not ask(urls, "GET", path_of("services", service), absent=404).field(
        "instances"
    ):
        note(f"Warning: {service} has no healthy instance, so its calls may get 503")


def check_stickiness(urls: list[str], service: str) -> None:
    """Warn if the service's load balancing strategy ignores the routing key."""
    strategy = ""

    def read(response: HTTPResponse) -> bytes:
        nonlocal strategy
        strategy = Defaults.parse(response.getheader(DEFAULTS_HEADER, "")).strategy
        return plain_http.read_answer(response)

    match ask(urls, "GET", path_of("services", service, "routing"), read=read).body:
        case {"policy": {"balancing": {"policy": str(own)}}} if own:
            strategy = own
    if strategy != "consistent_hash":
        note(
            f"Warning: ;key= keeps a client at one instance of {service} only with the"
            f" balancing.policy consistent_hash; see `registry policy {service} edit`"
        )
