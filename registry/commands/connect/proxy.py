"""`registry proxy`: a local URL through which any program calls services."""

import asyncio
import logging
import os
import re
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from importlib import import_module
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from click.core import ParameterSource

from registry.client.asking.caller import CALLER_SETTING
from registry.client.authorities import trusting_setting
from registry.client.calling.names import UrlName, check_name, url_name
from registry.client.errors import InvalidRequest
from registry.commands.arguments.options import LOOPBACK, Count, Seconds, listen_address
from registry.commands.asking.own_replica import named_authorities
from registry.commands.asking.replicas import (
    authorization_for,
    parse_urls,
    program_options,
)
from registry.commands.connect.supervising.program import FORWARDED_SIGNALS
from registry.commands.failures import CommandFailed, WrongSetting
from registry.http.connections import open_files
from registry.state.catalog import limits
from registry.support.names.addresses import host_port, is_loopback
from registry.support.names.remote_names import plain_name

if TYPE_CHECKING:
    from registry.client import AsyncRegistry
    from registry.proxy.access_log import AccessLog
    from registry.proxy.server import ProxySettings
    from registry.proxy.tracing import Tracing

# File descriptors per connection: the caller's socket, the socket to the called
# instance, and an idle socket in the connection pool.
FILES_PER_CONNECTION = 3
# Under `registry run`, how long the proxy waits for calls in flight when it stops.
UNDER_RUN_GRACE_S = 1.0
_CA_BUNDLE = "SSL_CERT_FILE"


def _setting[F: Callable[..., object]](
    option: str, *names: str, **details: Any
) -> Callable[[F], F]:
    """Add an option that an environment variable can also set.

    `registry run --proxy` can configure its proxy only through these variables.
    """
    variable = f"SERVICE_REGISTRY_PROXY_{option[2:].upper().replace('-', '_')}"
    shown = details.get("default") != ""
    return click.option(option, *names, envvar=variable, show_default=shown, **details)


@click.command()
@click.option(
    "--listen",
    default=f"{LOOPBACK}:8180",
    show_default=True,
    metavar="[HOST:]PORT",
    help="Where to take HTTP calls. Beyond loopback it needs --service.",
)
@_setting(
    "--status-listen",
    default="",
    metavar="[HOST:]PORT",
    help="Also serve /-/ready and /-/metrics there, and no calls; such as :8181.",
)
@_setting(
    "--tcp",
    multiple=True,
    metavar="[HOST:]PORT=NAME[;tag=TAG]",
    help="Relay this port's connections to a service; repeatable. There is then no"
    " HTTP port, unless you give --listen or --service.",
)
@_setting(
    "--http",
    multiple=True,
    metavar="[HOST:]PORT=NAME[;tag=TAG]",
    help="Give a service its own HTTP port, where path and Host stay unchanged, as S3"
    " and WebDAV need; repeatable. Like --tcp, it replaces the shared port.",
)
# The descriptor of the HTTP port that `registry run --proxy` has opened.
@click.option("--under-run", type=int, hidden=True)
@click.option(
    "--caller",
    default="",
    metavar="NAME",
    help="The calling service, as the map shows it. Default: SERVICE_REGISTRY_CALLER.",
)
@_setting("--zone", default="", help="The caller's zone; its instances come first.")
@_setting(
    "--service",
    "services",
    multiple=True,
    metavar="NAME",
    help="Offer only this service, and follow it from the start; repeatable.",
)
@_setting(
    "--by-host",
    is_flag=True,
    help="Let a Host header name the service, unless it is an IP address or localhost."
    " Unsafe if your program passes on its clients' Host.",
)
@_setting(
    "--no-cookie-rewrite",
    is_flag=True,
    help="Leave the Path and Secure of cookies unchanged. Use it if your program passes"
    " them on to its own clients.",
)
@_setting(
    "--timeout",
    "timeout_s",
    type=Seconds(0.01, 86_400),
    default="5m",
    help="How long to wait for a response to begin.",
)
@_setting(
    "--grace",
    "grace_s",
    type=Seconds(0, 86_400),
    default="25s",
    help="How long the calls in flight may take after SIGTERM.",
)
@_setting(
    "--max-connections",
    type=Count(min=1),
    default=4_096,
    help="Refuse connections of callers beyond this number.",
)
@_setting(
    "--instance-ca-file",
    default="",
    metavar="FILE",
    help="The certificate authorities of https instances. Default: the system's.",
)
@_setting(
    "--cache-dir",
    default="",
    metavar="FOLDER",
    help="Where to keep the lists, for a restart while the registry is down. Default:"
    " service-registry/lists in XDG_CACHE_HOME or ~/.cache.",
)
@_setting(
    "--cache-max-age",
    "cache_max_age_s",
    type=Seconds(1, 30 * 86_400),
    default="1h",
    help="Start with such a list only this long after a replica last confirmed it.",
)
@_setting("--no-cache", is_flag=True, help="Keep no lists on disk.")
@_setting(
    "--access-log",
    default="",
    metavar="FILE",
    help="Append one JSON line for each call to this file; - is stdout.",
)
@_setting(
    "--trace",
    is_flag=True,
    help="Send OpenTelemetry spans of each call and its tries, as the variables OTEL_*"
    " say. Needs the extra [otel].",
)
@program_options
def proxy(
    *,
    url: str,
    output: str,
    listen: str,
    tcp: tuple[str, ...],
    http: tuple[str, ...],
    under_run: int | None,
    status_listen: str,
    caller: str,
    services: tuple[str, ...],
    no_cookie_rewrite: bool,
    max_connections: int,
    instance_ca_file: str,
    cache_dir: str,
    cache_max_age_s: float,
    no_cache: bool,
    access_log: str,
    trace: bool,
    **given: Any,
) -> None:
    """Let a program in any language call services through a local URL.

    The proxy picks instances by their service's policy, retries, and reports each call,
    so breakers and canaries work. Calls to services that it has already looked up keep
    working while the registry is down, even if the proxy restarts. Its token needs the
    permissions discover and report.

    \b
    Examples:
      registry proxy --caller checkout
      curl http://127.0.0.1:8180/shop/cart
      registry proxy --tcp '5432=db;tag=leader'
    """
    import_modules()
    # Imported here, as they load aiohttp, which other commands do not need.
    from registry.client import AsyncRegistry
    from registry.client.watching.list_files import default_folder
    from registry.node.event_loop import new_event_loop
    from registry.proxy.server import ProxySettings
    from registry.support.private_apis.required_names import check_aiohttp
    from registry.telemetry import logs

    urls, offered = parse_urls(url), _offered(services)
    authorization_for(urls)
    named_authorities(urls)
    cache_dir = "" if no_cache else cache_dir or default_folder()
    try:
        check_aiohttp()
        registry = AsyncRegistry(
            urls, caller=caller, cache_dir=cache_dir, cache_max_age_s=cache_max_age_s
        )
        tls = None
        if instance_ca_file:
            tls = trusting_setting(instance_ca_file, "--instance-ca-file")
    except ValueError as error:
        raise WrongSetting(str(error)) from None
    host, port = listen_address(listen, "--listen")
    if not (offered or is_loopback(host)):
        raise WrongSetting(
            f"--listen {listen} lets other machines call with the proxy's rights:"
            " name each service that it offers with --service"
        )
    status = listen_address(status_listen, "--status-listen") if status_listen else None
    caller = (caller or os.environ.get(CALLER_SETTING, "")).strip()
    given["access_log"] = _access_log(access_log, caller) if access_log else None
    tcp_ports = dict(_own_port("--tcp", text) for text in tcp)
    http_ports = dict(_own_port("--http", text) for text in http)
    listener = None
    listen_source = click.get_current_context().get_parameter_source("listen")
    if under_run is not None:
        listener = socket.socket(fileno=under_run)
        given["grace_s"] = UNDER_RUN_GRACE_S
    elif offered or not (tcp or http) or listen_source is not ParameterSource.DEFAULT:
        listener = _bound(host, port)
    settings = ProxySettings(
        listener=listener,
        http_ports=http_ports,
        tcp_ports=tcp_ports,
        status_listener=_bound(*status) if status else None,
        offered=offered,
        rewrites_cookies=not no_cookie_rewrite,
        max_connections=min(max_connections, _possible_connections()),
        instance_tls=tls,
        **given,
    )
    logs.configure(log_format="json" if output == "json" else "auto", stream=sys.stderr)
    if trace:
        settings = replace(settings, tracing=_tracing(caller))
    if not (cache_dir or no_cache):
        logging.getLogger("registry.client").warning(
            "Lists cannot be kept on disk: there is no home folder, so set --cache-dir"
        )
    with ExitStack() as at_end:
        at_end.callback(logs.flush, timeout_s=2.0)
        for sink in (settings.tracing, settings.access_log):
            if sink is not None:
                at_end.callback(sink.close)
        with asyncio.Runner(loop_factory=new_event_loop) as runner:
            runner.run(_serve(settings, registry, is_under_run=under_run is not None))


def _access_log(path: str, caller: str) -> AccessLog:
    from registry.proxy.access_log import AccessLog

    try:
        return AccessLog(path, caller)
    except OSError as error:
        raise WrongSetting(f"--access-log {path}: {error.strerror}") from None


def _tracing(caller: str) -> Tracing | None:
    """Set up tracing. If that fails, log a warning and return None.

    A failure is not fatal, because the OTEL_* variables may be meant for another
    program.
    """
    try:
        from registry.proxy.tracing import Tracing

        return Tracing(caller)
    except ImportError:
        from registry.support.wording.extras import install_advice

        cause = f"--trace needs OpenTelemetry; {install_advice('server,otel')}"
    except Exception as error:  # The SDK and its plugins raise errors of any kind.
        cause = str(error) or f"a variable OTEL_* has caused {error!r}"
    logging.getLogger("registry.proxy").warning("Tracing is off: %s", cause)
    return None


def import_modules() -> None:
    """Import the proxy's modules without two side effects that would use 5 MB.

    First, structlog would import the package rich, if that is installed. Second,
    aiohttp would read the system's certificate authorities for its default TLS context,
    although our connections have contexts of their own.
    """
    bundle = os.environ.get(_CA_BUNDLE)
    os.environ[_CA_BUNDLE] = os.devnull
    rich: object = sys.modules.setdefault("rich", None)  # type: ignore[arg-type]
    try:
        for name in ("client.aio", "node.event_loop", "proxy.server", "telemetry.logs"):
            import_module(f"registry.{name}")
    finally:
        if rich is None:
            del sys.modules["rich"]
        del os.environ[_CA_BUNDLE]
        if bundle is not None:
            os.environ[_CA_BUNDLE] = bundle


async def _serve(
    settings: ProxySettings, registry: AsyncRegistry, *, is_under_run: bool
) -> None:
    from registry.proxy.server import serve

    stop = asyncio.Event()
    if is_under_run:
        _stop_with_run(stop)
    else:
        for number in (signal.SIGTERM, signal.SIGINT):
            asyncio.get_running_loop().add_signal_handler(number, stop.set)
    async with registry:
        await serve(settings, registry, stop)


def _stop_with_run(stop: asyncio.Event) -> None:
    """Tell `registry run` that we are ready, and set ``stop`` when `run` exits.

    Our stdin is a socket to `run`, and is used for both purposes. See the module
    ``own_proxy``.
    """
    loop = asyncio.get_running_loop()

    def on_end() -> None:
        loop.remove_reader(0)
        stop.set()

    # Ignore these signals: a service manager may send them to all processes of a unit,
    # but the proxy must run until `run` ends it.
    for number in FORWARDED_SIGNALS:
        signal.signal(number, signal.SIG_IGN)
    loop.add_reader(0, on_end)
    with suppress(OSError):  # `top` and `pgrep` show this name.
        Path("/proc/self/comm").write_text("registry-proxy")
    with suppress(OSError):  # `run` may have ended already.
        os.write(0, b"\n")


def _offered(services: tuple[str, ...]) -> list[str]:
    names = " ".join(services).replace(",", " ").split()
    for name in names or services:
        if not re.fullmatch(limits.NAME_PATTERN, plain_name(name)):
            raise WrongSetting(f"--service {name!r} {limits.NAME_RULE}")
    return names


def _own_port(option: str, text: str) -> tuple[socket.socket, UrlName]:
    address, _, service = text.partition("=")
    try:
        name = url_name(service, keeps_case=True)
        check_name(name.name)
    except InvalidRequest:
        rule = "a port and a service's name, as in 5432=db or '5432=db;tag=leader'"
        raise WrongSetting(f"{option} {text!r} must be {rule}") from None
    return _bound(*listen_address(address, option)), name


def _bound(host: str, port: int) -> socket.socket:
    is_dual = host in ("", "::") and socket.has_dualstack_ipv6()
    family = socket.AF_INET6 if is_dual or ":" in host else socket.AF_INET
    try:
        return socket.create_server((host, port), family=family, dualstack_ipv6=is_dual)
    except OSError as error:
        cause = str(error.strerror).partition(" (")[0]
        raise CommandFailed(
            f"cannot listen at {host_port(host, port)}: {cause}"
        ) from None


def _possible_connections() -> int:
    open_files.raise_limit()
    files = open_files.connections_allowed(open_files.read_limit()[0])
    return max(1, files // FILES_PER_CONNECTION)
