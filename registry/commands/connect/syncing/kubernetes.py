"""The command `registry sync kubernetes`."""

import os
import re
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import click

from registry.commands.connect.syncing.starting import checked_name, start, sync_options
from registry.commands.failures import WrongSetting
from registry.support.names.addresses import is_loopback

_NAMESPACE = re.compile(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")
_FILE = click.Path(dir_okay=False, path_type=Path)


@click.command()
@click.option(
    "--cluster",
    required=True,
    metavar="NAME",
    help="Your name for this Kubernetes cluster; each needs its own.",
)
@click.option(
    "-n",
    "--namespace",
    multiple=True,
    metavar="NAME",
    help="Follow this namespace; may be repeated.",
)
@click.option("-A", "--all-namespaces", is_flag=True, help="Follow all namespaces.")
@click.option(
    "--write-slices",
    multiple=True,
    metavar="NAMESPACE",
    help="There, fill Services that have the annotation service-registry/from; may be"
    " repeated.",
)
@click.option(
    "--read-pods",
    is_flag=True,
    help="Give each instance the version, tags and weight of its pod. Needs"
    " permission to list and watch pods.",
)
@click.option(
    "--api-url",
    metavar="URL",
    help="The API server, or `kubectl proxy`. Not needed in a pod.",
)
@click.option("--api-token-file", type=_FILE, help="The token for the API server.")
@click.option(
    "--api-ca-file", type=_FILE, help="The API server's certificate authority."
)
@sync_options("1h")
def kubernetes(
    *,
    cluster: str,
    namespace: tuple[str, ...],
    all_namespaces: bool,
    write_slices: tuple[str, ...],
    read_pods: bool,
    api_url: str | None,
    api_token_file: Path | None,
    api_ca_file: Path | None,
    **options: Any,
) -> None:
    """Register the pods of Kubernetes Services.

    A Service takes part if it has the label service-registry/sync=true.

    --url, --token-file and --ca-file are for the registry. The options that begin with
    --api are for Kubernetes.

    \b
    Examples:
      registry sync kubernetes --cluster prod --namespace shop --dry-run
      registry sync kubernetes --cluster prod --all-namespaces
    """
    # Imported here, as they load aiohttp, which other commands do not need.
    from registry.support.kubernetes.pod import Pod
    from registry.sync.kubernetes.api import Api, ApiError
    from registry.sync.kubernetes.source import KubernetesSource

    name = checked_name(f"kubernetes-{checked_name(cluster, '--cluster')}", "--cluster")
    followed = _namespaces(namespace, "--namespace")
    writable = _namespaces(write_slices, "--write-slices")
    if bool(followed) == all_namespaces:
        raise WrongSetting("give either --namespace NAME or --all-namespaces")
    for one in writable:
        if followed and one not in followed:
            raise WrongSetting(f"--write-slices {one} needs --namespace {one}")
    if api_url is not None:
        api_url = _checked_url(api_url, has_token=api_token_file is not None)
    elif pod := Pod.here(os.environ):
        api_url = pod.api_url
        api_token_file = api_token_file or pod.folder / "token"
        api_ca_file = api_ca_file or pod.folder / "ca.crt"
    else:
        raise WrongSetting(
            "outside a pod, name the API server: run `kubectl proxy`, and add"
            " --api-url http://127.0.0.1:8001"
        )
    try:
        api = Api(api_url, api_token_file, api_ca_file)
    except ApiError as error:
        raise WrongSetting(f"cannot log in to Kubernetes: {error}") from None
    source = KubernetesSource(api, name, followed, writable, reads_pods=read_pods)
    start(source, **options)


def _namespaces(given: tuple[str, ...], option: str) -> list[str]:
    names = sorted({name.strip() for text in given for name in text.split(",")})
    return [checked_namespace(name, option) for name in names]


def checked_namespace(name: str, option: str) -> str:
    """Validate a namespace from an option. Raises WrongSetting."""
    if not _NAMESPACE.fullmatch(name):
        raise WrongSetting(
            f"{option} {name!r} must be the name of a namespace: a-z, digits and -"
        )
    return name


def _checked_url(url: str, *, has_token: bool) -> str:
    url = url.strip().rstrip("/")
    try:
        parts = urlsplit(url)
        is_valid = parts.scheme in ("http", "https") and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or not parts.hostname or set(url) & set("@?#"):
        raise WrongSetting("--api-url must be https://HOST:PORT or http://HOST:PORT")
    if has_token and parts.scheme == "http" and not is_loopback(parts.hostname):
        raise WrongSetting("--api-url needs https, or others could read the token")
    return url
