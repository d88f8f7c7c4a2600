"""Access to the machine being set up: its files, programs and file permissions."""

import os
import pwd
import re
import stat
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, Self

import click

from registry.commands.failures import CommandFailed, WrongSetting
from registry.commands.printing.output import say

# The unit files and the wrapper script. deploy/ has the same files, for people who
# install them by hand.
FILES = Path(__file__).with_name("files")
PROGRAM_IN_FILES = "/opt/service-registry/.venv/bin/registry"
SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# ProtectHome= and PrivateTmp= hide these folders from the units.
HIDDEN = ("home", "root", "run/user", "tmp", "var/tmp")
DEADLINE_S = 120.0
REINSTALL = (
    "install the package into /opt/service-registry/.venv, with the system's Python"
    " and umask 022: docs/operations/deployment.md#under-systemd"
)


class Account(NamedTuple):
    uid: int
    gid: int


class Call(NamedTuple):
    """A program to run.

    It runs under the user ``account``, or under the current user if that is None.
    """

    words: Sequence[str]
    settings: Mapping[str, str] = {}
    account: Account | None = None
    deadline_s: float = DEADLINE_S


def run_process(call: Call) -> tuple[int, str]:
    """Return the exit code and all output. Raises CommandFailed at the deadline.

    Like a unit, the program inherits neither our environment variables nor our working
    directory. Otherwise a check could pass here with a token that the unit lacks.
    """
    try:
        done = subprocess.run(
            call.words,
            cwd="/",
            env={"PATH": SYSTEM_PATH, **call.settings},
            user=call.account.uid if call.account else None,
            group=call.account.gid if call.account else None,
            extra_groups=_groups_of(call.account) if call.account else None,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=call.deadline_s,
            check=False,
        )
    except subprocess.TimeoutExpired:
        line = " ".join(call.words)
        raise CommandFailed(
            f"`{line}` did not finish in {call.deadline_s:g} s"
        ) from None
    return done.returncode, done.stdout.decode(errors="replace").strip()


def _groups_of(account: Account) -> list[int]:
    return os.getgrouplist(pwd.getpwuid(account.uid).pw_name, account.gid)


@dataclass(frozen=True)
class Host:
    """All access to the machine. Tests pass a folder as ``root``, and a fake runner."""

    root: Path
    is_root_user: bool
    program: Path
    # A few of the files that the program loads: the interpreter, a file of its standard
    # library, and files of packages. We check that the unit can read them.
    loaded_files: Sequence[Path]
    runner: Callable[[Call], tuple[int, str]]
    sleep: Callable[[float], None]

    @classmethod
    def local(cls) -> Self:
        """Describe this machine, and the Python environment that runs this command."""
        program = Path(sysconfig.get_path("scripts"), "registry")
        loaded = [*map(Path, (sys.executable, re.__file__, click.__file__, __file__))]
        is_root_user = os.geteuid() == 0
        return cls(Path("/"), is_root_user, program, loaded, run_process, time.sleep)

    @property
    def etc(self) -> Path:
        return self.root / "etc/service-registry"

    @property
    def units(self) -> Path:
        return self.root / "etc/systemd/system"

    def require_systemd(self, *units: str) -> None:
        """Raise CommandFailed unless we may install these units."""
        if not (self.root / "run/systemd/system").is_dir():  # See sd_booted(3).
            raise CommandFailed(
                "systemd does not run on this machine. See"
                " docs/operations/deployment.md#without-systemd and"
                " docs/operations/backups.md"
            )
        if not self.is_root_user:
            raise CommandFailed("only root can install units: run it again with sudo")
        for unit in units:
            if (self.units / unit).resolve() == Path(os.devnull):
                raise CommandFailed(f"{unit} is masked: run `systemctl unmask {unit}`")

    def require_usable_program(self, account: Account | None) -> None:
        """Check that a systemd unit could run our program as the user ``account``.

        Raises CommandFailed if it could not.
        """
        if not re.fullmatch(r"[\w./+@-]+", str(self.program)):
            problem = f"the path {self.program} has blanks or special characters"
            raise CommandFailed(problem).with_hint(REINSTALL)
        for file in (self.program, *self.loaded_files):
            if obstacle := self.obstacle(file, account):
                problem = f"the service could not use {file}: {obstacle}"
                raise CommandFailed(problem).with_hint(REINSTALL)

    def obstacle(self, path: Path, account: Account | None) -> str:
        """Say why a unit could not read a path, or return "" if it could.

        ``account`` is None for a user that has not been created yet.
        """
        if not path.exists():
            return "it does not exist"
        target = path.resolve()
        for part in (*reversed(path.parents), *reversed(target.parents), target):
            if self.root not in part.parents:
                continue
            if str(part.relative_to(self.root)) in HIDDEN:
                return f"it leads into {part}, which the unit cannot see"
            if not _is_readable(part, account):
                mode = part.stat().st_mode & 0o777
                return f"its user may not read {part} (mode {mode:o})"
        return ""

    def run(self, *words: str) -> str:
        """Run a program that must succeed, and return its output."""
        code, output = self.runner(Call(words))
        if code != 0:
            raise CommandFailed(f"`{' '.join(words)}` failed: {output}")
        return output

    def failure_of(self, unit: str, problem: str) -> CommandFailed:
        """Make an error that ends with the last lines of a unit's log."""
        words = ("journalctl", "--unit", unit, "--lines", "15", "--output", "cat")
        lines = self.runner(Call(words))[1].splitlines()
        return CommandFailed("\n  ".join((f"{problem}. Its log ends with:", *lines)))

    def packaged(self, name: str) -> bytes:
        """Return a unit file or the wrapper script, with our program's path in it."""
        text = (FILES / name).read_text().replace(PROGRAM_IN_FILES, str(self.program))
        # Remove the Documentation= lines. They point to files in a checkout of our
        # repository, and this machine may have no such checkout.
        return re.sub(r"(?m)^Documentation=.*\n", "", text).encode()

    def install_units(self, *names: str) -> None:
        for name in names:
            write(self.units / name, self.packaged(name), 0o644)
        self.run("systemctl", "daemon-reload")


def _is_readable(path: Path, account: Account | None) -> bool:
    status = path.stat()
    bit = stat.S_IXOTH if path.is_dir() else stat.S_IROTH
    if account and account.uid == status.st_uid:
        bit <<= 6
    elif account and account.gid == status.st_gid:
        bit <<= 3
    return bool(status.st_mode & bit)


class Credential(NamedTuple):
    """A credential file: its setting, its source, and where it is installed."""

    setting: str
    source: Path
    target: Path
    mode: int = 0o600

    def install(self, owner: Account | None = None) -> None:
        write(self.target, self.source.read_bytes(), self.mode, owner)


def sources_of(credentials: Sequence[Credential]) -> dict[str, str]:
    """Return settings that point to the credentials' source files.

    With these settings, we can test the files before we install them.
    """
    if missing := {str(one.source) for one in credentials if not one.source.is_file()}:
        raise WrongSetting(f"no such file: {', '.join(sorted(missing))}")
    return {one.setting: str(one.source.absolute()) for one in credentials}


def targets_of(credentials: Sequence[Credential]) -> dict[str, str]:
    return {one.setting: str(one.target) for one in credentials}


def read_settings(path: Path) -> str:
    return os.fsdecode(path.read_bytes()) if path.exists() else ""


def write_settings(path: Path, text: str) -> None:
    """Write a settings file.

    An existing file keeps its owner and mode, because these may protect a password in
    the file.
    """
    mode = 0o644
    owner: Account | None = None
    if path.exists():
        status = path.stat()
        mode, owner = status.st_mode & 0o777, Account(status.st_uid, status.st_gid)
    write(path.resolve(), os.fsencode(text), mode, owner)


def make_folder(path: Path, mode: int = 0o755, owner: Account | None = None) -> None:
    """Create a folder if it is missing. It gets ``mode``, regardless of the umask."""
    if path.is_dir():
        return
    make_folder(path.parent)
    path.mkdir()
    path.chmod(mode)
    if owner:
        os.chown(path, *owner)


def write(path: Path, content: bytes, mode: int, owner: Account | None = None) -> None:
    """Replace a file in one step. A symbolic link is replaced, never its target."""
    is_same = path.is_file() and path.read_bytes() == content
    make_folder(path.parent)
    descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=".registry-")
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fchmod(descriptor, mode)
            if owner:
                os.fchown(descriptor, *owner)
            os.fsync(descriptor)
        os.replace(temporary, path)
    except OSError as error:
        raise CommandFailed(f"{path} cannot be written: {error.strerror}") from None
    finally:
        Path(temporary).unlink(missing_ok=True)
    if not is_same:
        say(f"wrote {path}")
