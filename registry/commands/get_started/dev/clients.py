"""What a client of the local cluster needs, as settings and as lines for a shell."""

import os
import re
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from registry.client.asking.addresses import URL_SETTING
from registry.client.authorities import CA_SETTING
from registry.client.credentials import FILE_SETTING, TOKEN_SETTING
from registry.commands.get_started.dev.cluster import DevReplica
from registry.commands.get_started.dev.credentials import Credentials

LOGIN = f'accept its certificate; to log in, paste: cat "${FILE_SETTING}"'
CLIENT_SETTINGS = (URL_SETTING, CA_SETTING, FILE_SETTING, TOKEN_SETTING)
# Splits a command into pieces. The command may be wrapped between any two pieces, with
# a backslash and a line break.
_PIECE = re.compile(
    r"""(?:--?[a-z][\w-]*[ ])?          # An option stays with its value:
    (?: '[^']*' | "\$\(.*\)" | "[^"]*"  # a quoted text,
      | (?:://|~/|[^'" ,/])+            # or a part of a path or of a list.
    )[ ,/]? | .""",
    re.VERBOSE,
)


@dataclass(frozen=True, slots=True)
class ClientSetup:
    """The environment variables of a client. They never contain the token itself."""

    settings: Mapping[str, str]
    # The user's variables that would misdirect a client, and must be unset.
    unwanted: tuple[str, ...] = ()

    @classmethod
    def of(
        cls, members: Sequence[DevReplica], credentials: Credentials | None
    ) -> ClientSetup:
        serving = [member for member in members if member.is_reader] or members
        settings = {URL_SETTING: ",".join(member.url for member in serving)}
        if credentials is not None:
            settings[CA_SETTING] = str(credentials.ca_file)
            settings[FILE_SETTING] = str(credentials.token_file)
        others = (name for name in CLIENT_SETTINGS if name not in settings)
        return cls(settings, tuple(name for name in others if name in os.environ))

    @property
    def is_secure(self) -> bool:
        return CA_SETTING in self.settings

    def exports(self) -> list[str]:
        """Return shell commands that set these variables, and extend PATH."""
        lines = [f"export {n}={shell_word(v)}" for n, v in self.settings.items()]
        if folder := _folder_of_command():
            # Append to PATH, so that our virtual environment's `python` does not hide
            # the user's.
            lines.append(f'export PATH="$PATH":{shlex.quote(str(folder))}')
        return [*lines, *(f"unset {name}" for name in self.unwanted)]

    def curl(self, url: str) -> str:
        """Return a curl command that works in a shell that has run the ``exports``."""
        token = f'--oauth2-bearer "$(cat "${FILE_SETTING}")"'
        return f'curl {url} --cacert "${CA_SETTING}" {token}'

    @contextmanager
    def in_this_process(self) -> Iterator[None]:
        """Let our own requests use these settings, in place of the user's."""
        former = {n: os.environ.pop(n) for n in CLIENT_SETTINGS if n in os.environ}
        os.environ.update(self.settings)
        try:
            yield
        finally:
            for name in self.settings:
                del os.environ[name]
            os.environ.update(former)


def _folder_of_command() -> Path | None:
    """Return the folder that holds the `registry` executable, or None.

    The user may open another terminal whose PATH lacks this folder.
    """
    folders = (Path(sys.argv[0]).absolute().parent, Path(sysconfig.get_path("scripts")))
    return next((one for one in folders if shutil.which("registry", path=one)), None)


def shell_word(text: str | Path) -> str:
    """Quote a text for a shell, and abbreviate the home folder as ``~``."""
    # These errors mean that the path is outside the home folder, or that there is no
    # home folder.
    with suppress(ValueError, RuntimeError):
        return f"~/{shlex.quote(str(Path(text).relative_to(Path.home())))}"
    return shlex.quote(str(text))


def shell_lines(line: str, width: int) -> list[str]:
    """Wrap a long command so that it still works when pasted into a shell."""
    if len(line) <= width:
        return [line]
    lines = [""]
    for piece in _PIECE.findall(line):
        if lines[-1] and len(lines[-1] + piece) >= width:
            lines[-1] += "\\"
            lines.append("")
        lines[-1] += piece
    return lines
