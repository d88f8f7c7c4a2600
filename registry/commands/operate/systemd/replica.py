"""Installs a replica: runs all checks, writes the files, and starts the replica."""

import re
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.operate.systemd import environment_file
from registry.commands.operate.systemd.host import (
    REINSTALL,
    Account,
    Call,
    Credential,
    Host,
    make_folder,
    read_settings,
    sources_of,
    targets_of,
    write,
    write_settings,
)
from registry.commands.printing.output import say
from registry.config.load import load, read_unchecked
from registry.config.rules import LONE_NODE_ID, READER_ID
from registry.config.settings import Config
from registry.support.wording.enumerations import listed

USER = "service-registry"
UNIT = "service-registry.service"
DATA = "var/lib/service-registry"
WRAPPER = "usr/local/bin/registry"
NODE_ID, PEERS = "SERVICE_REGISTRY_NODE_ID", "SERVICE_REGISTRY_PEERS"
READ_REPLICA = "SERVICE_REGISTRY_READ_REPLICA"
START_S = 60
# How long a replica must stay up to count as started. Its first status message to
# systemd is not enough: the replica sends that message before it reads its disk, and
# the read may still fail. So we wait a little longer than the 5 s until its second
# status message.
STEADY_S = 6
POLLS_PER_S = 2
# Each row describes one credential file: its setting, its name in the --credentials
# folder, the name under which it is installed, and its mode.
CREDENTIALS = (
    ("SERVICE_REGISTRY_TOKENS_FILE", "tokens.toml", "tokens.toml", 0o600),
    ("SERVICE_REGISTRY_RAFT_TLS_CA_FILE", "ca.pem", "ca.pem", 0o644),
    ("SERVICE_REGISTRY_RAFT_TLS_CERT_FILE", "{}.pem", "raft.crt", 0o644),
    ("SERVICE_REGISTRY_RAFT_TLS_KEY_FILE", "{}.key", "raft-tls.key", 0o600),
    ("SERVICE_REGISTRY_TLS_CERT_FILE", "{}.pem", "http.pem", 0o644),
    ("SERVICE_REGISTRY_TLS_KEY_FILE", "{}.key", "http.key", 0o600),
)


def install(
    host: Host, changes: Mapping[str, str], folder: Path | None, raft_key: Path | None
) -> None:
    """Install and enable the unit. A failed check leaves the machine as it was."""
    host.require_systemd(UNIT)
    account = _account(host)
    host.require_usable_program(account)
    _check_wrapper(host)

    file, data = host.etc / "environment", host.root / DATA
    text = read_settings(file)
    of_unit = {"HOME": str(data), "SERVICE_REGISTRY_DATA_DIR": str(data)}
    former = of_unit | environment_file.parse(text)
    node_id = _node_id({**former, **changes})
    if file.exists() or (host.units / UNIT).exists():
        _check_same_replica(former, node_id)
    else:
        _require_members(changes)
    is_reader = read_unchecked({**former, **changes}).cluster.read_replica
    certified = READER_ID if is_reader else node_id
    credentials = _credentials(host, certified, folder, raft_key)
    if credentials and host.etc.exists() and (why := host.obstacle(host.etc, account)):
        raise CommandFailed(f"the service could not use its credentials: {why}")
    text = environment_file.updated(text, {**changes, **targets_of(credentials)})
    trial = of_unit | environment_file.parse(text) | sources_of(credentials)
    # Check the settings as root if there are new credentials, or no data directory yet.
    # Only root can read those credentials or create that directory. Otherwise check the
    # settings as the service's user.
    _check_settings(host, trial, account if data.exists() and not credentials else None)
    if folder is not None:
        _check_advertised_name(load(trial, directory=host.root).config)
    _check_same_cluster(read_unchecked(former), read_unchecked(trial), file)

    if account is None:
        options = ("--system", "--user-group", "--shell", "/usr/sbin/nologin")
        host.run("useradd", *options, "--home-dir", str(data), USER)
        account = _account(host)
    # systemd would create the data directory at the first start, but a restore needs it
    # earlier.
    make_folder(data, 0o700, account)
    for credential in credentials:
        credential.install(account)
    write_settings(file, text)
    write(host.root / WRAPPER, host.packaged("registry"), 0o755)
    host.install_units(UNIT)
    host.run("systemctl", "enable", UNIT)


def _account(host: Host) -> Account | None:
    code, entry = host.runner(Call(("getent", "passwd", USER)))
    return Account(*map(int, entry.split(":")[2:4])) if code == 0 else None


def _node_id(settings: Mapping[str, str]) -> str:
    return settings.get(NODE_ID, "").partition("#")[0].strip(" \t\"'") or LONE_NODE_ID


def _credentials(
    host: Host, node_id: str, folder: Path | None, raft_key: Path | None
) -> list[Credential]:
    found = []
    if folder is not None:
        if node_id == "ca":
            raise WrongSetting("choose another node id: ca.key is the authority's key")
        found = [
            Credential(setting, folder / source.format(node_id), host.etc / name, mode)
            for setting, source, name, mode in CREDENTIALS
        ]
    if raft_key is not None:
        setting = "SERVICE_REGISTRY_RAFT_KEY_FILE"
        found.append(Credential(setting, raft_key, host.etc / "raft.key"))
    return found


def _require_members(changes: Mapping[str, str]) -> None:
    if not {NODE_ID, PEERS} <= changes.keys():
        raise WrongSetting(
            "this machine has no replica yet, so --node-id and --peers are needed."
            " For a cluster of one: --node-id a --peers a=HOST:8101"
        )


def _check_wrapper(host: Host) -> None:
    """Raise CommandFailed if we may not install the wrapper script.

    The wrapper is /usr/local/bin/registry, a script that calls our program. It may
    overwrite an older wrapper or a symlink to our program, but no other file.
    """
    path = host.root / WRAPPER
    if path in (host.program, host.program.resolve()):
        problem = f"the program is {path}, where a script that calls it must go"
        raise CommandFailed(problem).with_hint(REINSTALL)
    signs = (UNIT.encode(), b"registry.cli")
    if path.exists() and not any(sign in path.read_bytes() for sign in signs):
        raise CommandFailed(f"{path} is another program; move it away first")


def _check_same_replica(former: Mapping[str, str], node_id: str) -> None:
    former_id, data = _node_id(former), Path(read_unchecked(former).cluster.data_dir)
    if node_id != former_id and any(data.glob("wal-*")):
        raise WrongSetting(
            f"this machine is replica {former_id}, and its data cannot become that of"
            f" {node_id}. If it never joined a cluster, stop it, empty {data}, and try"
            " again. Otherwise see docs/operations/members.md"
        )


def _check_same_cluster(former: Config, new: Config, file: Path) -> None:
    """If the replica has data, refuse options that separate it from its cluster."""
    if not any(Path(former.cluster.data_dir).glob("wal-*")):
        return
    if dropped := sorted(former.cluster.peers.keys() - new.cluster.peers.keys()):
        raise WrongSetting(
            f"--peers lacks {listed(dropped)}, so the replica might not start again. If"
            f" you have removed members (docs/operations/members.md), edit {file}"
        )
    installed, given = (one.cluster.raft_tls_ca_file for one in (former, new))
    trusted = _authorities(installed)
    if trusted and trusted.isdisjoint(_authorities(given)):
        raise WrongSetting(
            f"{given} has none of the authorities in {installed}, so clients and other"
            " replicas would refuse this replica. Use the folder in which this"
            " cluster's certificates were made, or see"
            " docs/operations/certificates.md#change-the-authority"
        )


def _authorities(file: str) -> set[bytes]:
    pem = Path(file).read_bytes() if Path(file).is_file() else b""
    return set(re.findall(rb"BEGINCERTIFICATE-+([^-]+)", b"".join(pem.split())))


def _check_settings(
    host: Host, settings: Mapping[str, str], account: Account | None
) -> None:
    words = (str(host.program), "config", "check", "--allow-warnings")
    code, output = host.runner(Call(words, settings, account))
    if code != 0:
        raise WrongSetting(output.removeprefix("Error: ")).with_hint(
            "Nothing was changed. The settings come from --node-id, --peers,"
            f" --advertise, --credentials, --raft-key and {host.etc}/environment"
        )
    say(*(one for one in output.splitlines() if one.startswith("warning")), err=True)


def _check_advertised_name(config: Config) -> None:
    # Imported here: other commands do not need the server.
    from registry.http.access.certificates import Certificates, TlsFiles

    url, tls = urlsplit(config.cluster.advertise), config.tls
    if url.scheme != "https":
        raise WrongSetting(
            f"the replica would serve https but advertise {url.geturl()}:"
            f" give --advertise https://{url.netloc}"
        )
    files, name = TlsFiles(tls.cert_file, tls.key_file, ""), url.hostname or ""
    if Certificates(files, are_clients_known_otherwise=True, host=name).flaws().name:
        raise WrongSetting(
            f"clients would refuse {url.geturl()}, as {tls.cert_file} is not valid for"
            f" {name}. Make a certificate with that name, or give one of its names:"
            " --advertise https://NAME:8100"
        )


def start(host: Host, *, is_wanted: bool) -> None:
    """Start the replica if it is not running, and wait until it reports its state."""
    state = _state(host)
    # A replica that fails at each start is briefly "active" each time, but has no
    # status.
    is_failing = state.restarts > 0 and not state.status
    if state.is_active and not is_failing:
        say(
            "the replica runs, and was not restarted. A new version, unit or setting"
            " needs `systemctl restart service-registry`, on one machine at a time"
        )
    elif is_wanted:
        host.run("systemctl", "start", UNIT)
        say(f"the replica runs, and {_steady_status(host)}")
    else:
        say("the replica starts at the next boot, or by:", f"  systemctl start {USER}")


def _steady_status(host: Host) -> str:
    before, good_polls = _state(host).restarts, 0
    for _ in range(START_S * POLLS_PER_S):
        state = _state(host)
        good_polls = good_polls + 1 if state.is_active and state.status else 0
        if good_polls > STEADY_S * POLLS_PER_S:
            return state.status
        # Give up at the second restart, not at the first. The first restart may have
        # ended a process that was still running with the old settings.
        if state.restarts >= before + 2:
            problem = "the replica is installed, but fails; systemd keeps trying"
            raise host.failure_of(UNIT, problem)
        host.sleep(1 / POLLS_PER_S)
    problem = f"the replica is installed, but has not started within {START_S} s"
    raise host.failure_of(UNIT, problem)


class _State(NamedTuple):
    is_active: bool
    status: str
    restarts: int


def _state(host: Host) -> _State:
    wanted = "--property=ActiveState,StatusText,NRestarts"
    shown = environment_file.parse(host.run("systemctl", "show", wanted, UNIT))
    is_active = shown.get("ActiveState") in ("active", "reloading")
    restarts = int(shown.get("NRestarts", "0"))
    return _State(is_active, shown.get("StatusText", ""), restarts)
