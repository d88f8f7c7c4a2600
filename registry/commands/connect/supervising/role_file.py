"""The file from which a program reads its role. It has one line:

    leader 4711 1767072010      the fence, and the Unix time at which the lead expires
    follower 0 0

The expiry is rounded down to whole seconds, so that a shell can compare it.
"""

import fcntl
import os
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from registry.commands.failures import WrongSetting

ROLE_FILE_SETTING = "SERVICE_REGISTRY_ROLE_FILE"


class RoleFile:
    """The role file.

    A write either replaces the whole file, or raises OSError and changes nothing.
    """

    def __init__(self, path: Path, *, is_temporary: bool) -> None:
        self.path = path
        self.is_temporary = is_temporary

    def write_leader(self, fence: int, expires_at_s: float) -> None:
        """Tell the program that it leads until this Unix time."""
        self._write(f"leader {fence} {int(expires_at_s)}\n")

    def write_follower(self) -> None:
        """Write the follower role.

        If that fails, as on a full disk, try to remove the file.
        """
        try:
            self._write("follower 0 0\n")
        except OSError:
            with suppress(OSError):
                self.path.unlink()
            raise

    def _write(self, line: str) -> None:
        descriptor, new = tempfile.mkstemp(prefix=".role-", dir=self.path.parent)
        try:
            with open(descriptor, "w") as file:
                os.fchmod(descriptor, 0o644)  # The program may run as another user.
                file.write(line)
            Path(new).replace(self.path)
        except OSError:
            with suppress(OSError):
                Path(new).unlink()
            raise


@contextmanager
def role_file(given: Path | None) -> Iterator[RoleFile]:
    """Create the role file, by default a temporary one. Raises WrongSetting."""
    with ExitStack() as stack:
        try:
            if given is None:
                folder = tempfile.TemporaryDirectory(
                    prefix="registry-", ignore_cleanup_errors=True
                )
                path = Path(stack.enter_context(folder), "role")
                # Lock the folder, so that systemd-tmpfiles does not clean it up.
                claim = os.open(path.parent, os.O_RDONLY)
            else:
                path = given.absolute()
                if path.is_symlink() or (path.exists() and not path.is_file()):
                    raise WrongSetting(f"--role-file {given} must be a regular file")
                # Take a lock on the role file. If two programs shared the file, both
                # would believe that they lead.
                flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW
                claim = os.open(f"{path}.lock", flags, 0o600)
            stack.callback(os.close, claim)
            with suppress(OSError):  # Not every file system has locks.
                try:
                    fcntl.flock(claim, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    text = f"another `registry run` uses --role-file {given}"
                    raise WrongSetting(text) from None
            file = RoleFile(path, is_temporary=given is None)
            file.write_follower()
        except OSError as error:
            raise WrongSetting(
                f"the role file {given or 'in the temporary folder'} cannot be written:"
                f" {error.strerror}; choose another place with --role-file"
            ) from None
        yield file
