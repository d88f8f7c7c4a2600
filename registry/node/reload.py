"""SIGHUP: reads changed files again at once, and logs the result.

The files of tokens, certificates, private keys and Raft keys are watched anyway, but an
operator who sends SIGHUP wants to know at once whether the changed files are in use.
Settings and a few files need a restart.
"""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

import structlog

from registry.config.settings import Config, ConfigMistakes
from registry.config.table import SETTINGS, value_of
from registry.node.replica import RAFT_FILES_UNCHECKED
from registry.node.tls_and_tokens import Mark, mark_of

# The settings that name files. A running replica reloads the files in READ_AGAIN; those
# in READ_ONCE need a restart.
READ_AGAIN = (
    "auth.tokens_file",
    "tls.cert_file",
    "tls.key_file",
    "tls.client_ca_file",
    "health_check.tls_ca_file",
    "cluster.raft_key_file",
    "cluster.raft_tls_cert_file",
    "cluster.raft_tls_key_file",
    "cluster.raft_tls_ca_file",
)
# The files with the SAP HANA login are in neither READ_AGAIN nor READ_ONCE. They need
# no reload, because they are read anew for each batch of logs.
READ_ONCE = ("hana.tls_ca_file",)
# A reload that takes longer than this is logged as stuck. The limit is generous, since
# reading ten thousand tokens takes seconds.
SLOW_S = 15.0
NOT_SEEN = "changed variables, such as those in systemd's EnvironmentFile"

_log = structlog.stdlib.get_logger("registry.node.reload")


class Reload:
    """Compares files and settings with their earlier state, and logs the changes."""

    def __init__(
        self,
        config: Config,
        load: Callable[[], Config],
        *,
        read_now: Callable[[], None],
        problems: Callable[[], Mapping[str, str]],
    ) -> None:
        """``load`` reads the settings as at startup, and may raise ConfigMistakes.

        ``read_now`` reads changed files, in any thread. ``problems`` maps each problem
        code to what is wrong with a file. ``problems`` is called on the event loop, so
        it may read state that is not thread-safe.
        """
        self._config = config
        self._load = load
        self._read_now = read_now
        self._problems = problems
        self._marks = self._look((*READ_AGAIN, *READ_ONCE))

    async def run(self, asked: asyncio.Event) -> None:
        """Reload the files whenever ``asked`` is set, until cancelled."""
        while True:
            await asked.wait()
            asked.clear()
            looking = asyncio.create_task(self.once())
            await asyncio.wait((looking,), timeout=SLOW_S)
            if not looking.done():
                _log.error("Files cannot be read now: does their volume hang?")
            try:
                await looking
            except Exception:
                _log.error("Files could not be checked after SIGHUP", exc_info=True)

    async def once(self) -> None:
        """Read changed files, and log the result."""
        await asyncio.to_thread(self._read_now)
        problems = dict(self._problems())
        # A new Raft key or certificate may still be under test with the other replicas.
        # That is not a problem, and its outcome is logged separately.
        unchecked = problems.pop(RAFT_FILES_UNCHECKED, "")
        now = await asyncio.to_thread(self._look, READ_AGAIN)
        changed = [str(file) for file in now if now[file] != self._marks[file]]
        self._marks |= now
        # A warning is enough, since an unusable file was already logged as an error
        # when it was read.
        write = _log.warning if problems else _log.info
        write(
            "Files checked after SIGHUP",
            changed=changed,
            unchanged=[str(file) for file in now if str(file) not in changed],
            unchecked=unchecked,
            troubles=problems,
        )
        await asyncio.to_thread(self._compare_settings)

    def _compare_settings(self) -> None:
        once = self._look(READ_ONCE)
        files = [str(file) for file in once if once[file] != self._marks[file]]
        try:
            new = self._load()
        except ConfigMistakes as error:
            _log.error(
                "Settings have a mistake, so the next start would fail",
                mistakes=error.mistakes,
            )
            return
        names = [
            setting.name
            for setting in SETTINGS
            if value_of(new, setting.name) != value_of(self._config, setting.name)
            and not (setting.name == "hana.password" and new.hana.password_file)
        ]
        if names or files:
            _log.warning(
                "Changes wait for a restart",
                settings=names,
                files=files,
                not_seen=NOT_SEEN,
            )
        else:
            _log.info("No setting has changed since the start", not_seen=NOT_SEEN)

    def _look(self, names: tuple[str, ...]) -> dict[Path, Mark]:
        files = (str(value_of(self._config, name)) for name in names)
        return {Path(file): mark_of(Path(file)) for file in files if file}
