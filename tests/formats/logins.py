"""The clients of a cluster with tokens: an administrator, and a pod of a team."""

import hashlib
import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import NamedTuple

from bench.launchers.cluster import ProcessCluster, process_cluster
from bench.launchers.issuer import URL, Signer

ADMIN = "the-administrator-of-the-samples"
YEAR_2100_S = 4_102_444_800
# Version 0.3.0 refuses these rights of the team. Keys need some token for backups.
KEYS_AND_LOCKS = f"""
lock = ["team-*"]
write_keys = ["team/*"]

[[token]]
name = "backup"
sha256 = "{hashlib.sha256(b"the-backup-of-the-samples").hexdigest()}"
backup = true
"""


class Login(NamedTuple):
    """The pod's token, and the source of its issuer's keys.

    The file exists only while the sample is written. Later, replicas have the keys only
    in their data directories.
    """

    keys_file: str
    token: str


def new_login(folder: Path) -> Login:
    """Publish a new key in ``folder``, and sign a token with it."""
    signer, keys_file = Signer(), folder / "published-keys.json"
    keys_file.write_text(json.dumps({"keys": [signer.jwk]}))
    token = signer.token("team/web", exp=YEAR_2100_S, padding=None)
    return Login(str(keys_file), token)


def without_token(url: str) -> str:
    return f"http://{url.removeprefix('http://').rpartition('@')[2]}"


def with_token(url: str, token: str) -> str:
    """``ask`` takes the token from the URL's user, and aiohttp sends the password."""
    return without_token(url).replace("//", f"//{token}:{token}@")


def demand_tokens(
    cluster: ProcessCluster, folder: Path, login: Login, *, with_keys: bool = True
) -> None:
    """Call it before the start. The replicas' URLs get the administrator's token."""
    tokens_file = folder / "tokens.toml"
    tokens_file.write_text(f"""
[[issuer]]
url = "{URL}"
keys_file = "{login.keys_file}"

[[token]]
name = "admin"
sha256 = "{hashlib.sha256(ADMIN.encode()).hexdigest()}"
admin = true

[[token]]
name = "pods"
service_account = "team/*"
register = ["team-*", "Case-*"]
discover = ["*"]
{KEYS_AND_LOCKS if with_keys else ""}
""")
    for replica in cluster:
        replica.settings["SERVICE_REGISTRY_TOKENS_FILE"] = str(tokens_file)
        replica.url = with_token(replica.url, ADMIN)


@contextmanager
def guarded_cluster(
    folder: Path, login: Login, settings: Mapping[str, str]
) -> Iterator[ProcessCluster]:
    """Run three replicas that demand tokens."""
    with process_cluster(folder, settings=lambda _: settings, start=False) as three:
        demand_tokens(three, folder, login)
        three.start()
        yield three
