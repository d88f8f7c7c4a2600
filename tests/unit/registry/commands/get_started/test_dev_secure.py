"""`registry dev --secure` without its processes: the files, and what it shows."""

import io
import os
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from rich.console import Console

from registry.commands.failures import CommandFailed
from registry.commands.get_started.dev.clients import ClientSetup, shell_lines
from registry.commands.get_started.dev.cluster import (
    NODE_IDS,
    DevDirectory,
    MemberState,
    child_environment,
    plan,
)
from registry.commands.get_started.dev.credentials import Credentials
from registry.commands.get_started.dev.view import DevView
from registry.config.load import load
from registry.http.access.token_file import digest_of, read_tokens
from registry.support.certificates.folder import Folder

MEMBERS = plan(8100, secure=True, dns=True)


@pytest.fixture
def credentials(tmp_path: Path) -> Credentials:
    made = Credentials(tmp_path / "secure")
    made.prepare(NODE_IDS)
    return made


def contents(credentials: Credentials) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in credentials.path.rglob("*.*")}


def test_secrets_are_private_and_stay(credentials: Credentials) -> None:
    before = contents(credentials)
    credentials.prepare(NODE_IDS)

    assert contents(credentials) == before
    for secret in (
        credentials.path,
        credentials.token_file,
        credentials.path / "a.key",
    ):
        assert secret.stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("life", [timedelta(minutes=-1), timedelta(days=10)])
def test_old_certificates_are_renewed_by_the_same_ca(
    credentials: Credentials, life: timedelta
) -> None:
    folder, ca = Folder(credentials.path), credentials.ca_file.read_bytes()
    folder.renew(life)
    folder.save()

    credentials.prepare(NODE_IDS)

    for certificate in Folder(credentials.path).replicas.values():
        assert certificate.not_valid_after_utc > datetime.now(UTC) + timedelta(days=300)
    assert credentials.ca_file.read_bytes() == ca


def test_deleted_token_is_replaced_and_revoked(credentials: Credentials) -> None:
    credentials.token_file.unlink()
    credentials.prepare(NODE_IDS)

    token = credentials.token_file.read_text().strip()
    assert list(read_tokens(credentials.tokens).by_digest) == [digest_of(token)]


def test_damaged_ca_is_reported_with_the_way_out(credentials: Credentials) -> None:
    credentials.ca_file.write_text("damaged")

    with pytest.raises(CommandFailed, match=f"delete {credentials.path}"):
        credentials.prepare(NODE_IDS)


@pytest.mark.usefixtures("credentials")
def test_replicas_protect_both_ports(tmp_path: Path) -> None:
    directory = DevDirectory(tmp_path, NODE_IDS)
    environ = child_environment(MEMBERS[1], MEMBERS, directory, {})
    config = load(environ, directory=tmp_path).config

    assert config.auth.tokens_file
    assert config.tls.cert_file == config.cluster.raft_tls_cert_file != ""
    assert config.cluster.advertise == "https://127.0.0.1:8110"


@pytest.mark.parametrize("width", [40, 80, 200])
@pytest.mark.parametrize("folder", ["~/.local/state/dev", "/my data/it's", "/a/b" * 30])
def test_broken_lines_can_be_pasted(
    width: int, folder: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN", "of another cluster")
    setup = ClientSetup.of(MEMBERS, Credentials(Path(folder).expanduser()))
    commands = [*setup.exports(), setup.curl("https://127.0.0.1:8100/services")]
    lines = [part for line in commands for part in shell_lines(line, width)]
    stand_ins = 'cat() { echo "<$1>"; }; curl() { printf "%s\\n" "$@"; }'
    script = "\n".join([stand_ins, *lines, "echo $SERVICE_REGISTRY_{URL,TOKEN}"])

    said = subprocess.check_output(["bash", "-c", script], text=True)

    url, ca_file, token_file = setup.settings.values()
    assert said.splitlines() == [
        "https://127.0.0.1:8100/services", "--cacert", ca_file,
        "--oauth2-bearer", f"<{token_file}>", url,
    ]  # fmt: skip
    assert max(map(len, lines)) <= max(width, 80)


def test_own_requests_use_the_local_token_only(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("SERVICE_REGISTRY_TOKEN", "of another cluster")
    before = dict(os.environ)

    with ClientSetup.of(MEMBERS, Credentials(Path("/secure"))).in_this_process():
        assert "SERVICE_REGISTRY_TOKEN" not in os.environ
        assert os.environ["SERVICE_REGISTRY_TOKEN_FILE"] == "/secure/admin.token"

    assert dict(os.environ) == before


def test_what_a_client_needs_fits_into_80_by_24() -> None:
    data = Path.home() / ".local/state/service-registry/dev"
    setup = ClientSetup.of(MEMBERS, Credentials(data / "secure"))
    states = [MemberState(member, 1, None, None) for member in MEMBERS]
    view, out = DevView(states, (), data, lambda *_: [], secure=setup), io.StringIO()

    Console(width=80, file=out).print(view.screen(80, 24))

    assert len(out.getvalue().splitlines()) < 24
    assert "export SERVICE_REGISTRY_CA_FILE=~/.local/" in out.getvalue()
    assert "to log in" in out.getvalue()
