"""Installs the hourly backup, after a first snapshot has shown that it works."""

import os
from pathlib import Path

from registry.client.asking.addresses import URL_SETTING
from registry.client.authorities import CA_SETTING
from registry.client.credentials import FILE_SETTING
from registry.commands.asking.replicas import parse_urls
from registry.commands.failures import CommandFailed, Unavailable, WrongSetting
from registry.commands.operate.systemd import environment_file
from registry.commands.operate.systemd.host import (
    Account,
    Call,
    Credential,
    Host,
    make_folder,
    read_settings,
    sources_of,
    targets_of,
    write_settings,
)
from registry.commands.printing.output import say

SERVICE, TIMER = "service-registry-backup.service", "service-registry-backup.timer"
BACKUPS = "var/backups/service-registry"
SAVE_S = 30 * 60.0  # The same timeout as the service's TimeoutStartSec=.
_FAILURES = {one.exit_code: one for one in (CommandFailed, WrongSetting, Unavailable)}


def install(
    host: Host, url: str | None, token_file: Path | None, ca_file: Path | None
) -> None:
    """Install the backup units. If a test snapshot fails, the old settings stay."""
    host.require_systemd(SERVICE, TIMER)
    # The backup's systemd service runs as root, but without root's usual capability to
    # read every file. So check the file permissions as for any other user.
    host.require_usable_program(Account(os.geteuid(), os.getegid()))
    # Do not install the CA as ca.pem: a replica on this machine uses that file to
    # verify its peers.
    given = (
        (FILE_SETTING, token_file, "backup.token"),
        (CA_SETTING, ca_file, "backup-ca.pem"),
    )
    credentials = [
        Credential(setting, source, host.etc / name)
        for setting, source, name in given
        if source is not None
    ]
    changes = {} if url is None else {URL_SETTING: ",".join(parse_urls(url))}
    changes |= targets_of(credentials)
    file, folder = host.etc / "backup", host.root / BACKUPS
    text = environment_file.updated(read_settings(file), changes)
    _save(host, folder, environment_file.parse(text) | sources_of(credentials))

    for credential in credentials:
        credential.install()
    write_settings(file, text)
    host.install_units(SERVICE, TIMER)
    # The systemd service has fewer permissions than this command, so test the service,
    # too.
    if host.runner(Call(("systemctl", "start", SERVICE), deadline_s=SAVE_S))[0] != 0:
        raise host.failure_of(SERVICE, f"{SERVICE} fails, so no timer was enabled")
    host.run("systemctl", "enable", "--now", TIMER)
    say(f"{TIMER} saves a snapshot in {folder} every hour")


def _save(host: Host, folder: Path, settings: dict[str, str]) -> None:
    if not settings.get(URL_SETTING):
        raise WrongSetting("this machine has no backup yet, so --url is needed")
    make_folder(folder, 0o700)
    words = (str(host.program), "snapshot", "save", str(folder))
    code, output = host.runner(Call(words, settings, deadline_s=SAVE_S))
    if code != 0:
        # Keep only the error. The output may begin with notes about the empty folder.
        reason = output.partition("Error: ")[2] or output
        raise _FAILURES.get(code, CommandFailed)(reason).with_hint(
            "Nothing was installed. Check --url, --token-file and --ca-file; the"
            " variables of your shell do not count here"
        )
    say(*output.splitlines())
