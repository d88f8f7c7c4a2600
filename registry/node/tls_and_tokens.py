"""The tokens and certificates of the HTTP port, read again when their files change.

If a changed file is invalid, the former content stays in force. The log says what is
wrong, and ``/health`` shows a code until the file is corrected.
"""

import asyncio
import ssl
import threading
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from urllib.parse import urlsplit

import msgspec
import structlog

from cluster.transport.lifetimes import lifetime_in
from registry.config.settings import Address, AuthConfig, Config, TlsConfig
from registry.http.access.as_a_client import NO_FLAWS
from registry.http.access.certificates import Certificates, TlsFiles
from registry.http.access.gate import Gate
from registry.http.access.token_file import files_in, read_tokens
from registry.node.certificate_expiry import HTTP, CertificateExpiry
from registry.support.names.addresses import is_loopback

CHECK_EVERY_S = 1.0

Mark = tuple[object, ...] | None


class WatchedFiles:
    """Calls ``changed`` after the files have changed.

    ``run`` calls ``changed`` in another thread, so ``changed`` must put the new content
    in place atomically.
    """

    def __init__(self, files: Sequence[Path], changed: Callable[[], None]) -> None:
        self._files = files
        self._changed = changed
        self._taken = self._last = self._look()
        # ``read_now`` can be called while another thread is in ``look``.
        self._lock = threading.Lock()

    def look(self) -> None:
        """Check the files once, and call ``changed`` if a change has settled.

        A change counts only once two checks in a row see the same state, so that a
        half-written file is not read.
        """
        with self._lock:
            marks, last = self._look(), self._last
            self._last = marks
            if marks == last:
                self._take(marks)

    def read_now(self) -> None:
        """Like ``look``, but do not wait for a change to settle.

        The calling code must know that the files are completely written.
        """
        with self._lock:
            self._last = self._look()
            self._take(self._last)

    def read_again(self) -> None:
        """Call ``changed`` although the files have not changed."""
        with self._lock:
            self._changed()

    def _take(self, marks: list[Mark]) -> None:
        if marks != self._taken:
            self._taken = marks
            self._changed()

    async def run(self, every_s: float = CHECK_EVERY_S) -> None:
        """Check the files periodically, until cancelled.

        The checks run in a thread: ten thousand tokens take seconds to read, and a
        volume may hang. A leader that blocked its event loop for that long would be
        replaced.
        """
        while True:
            await asyncio.sleep(every_s)
            await asyncio.to_thread(self.look)

    def _look(self) -> list[Mark]:
        return [mark_of(file) for file in self._files]


def mark_of(path: Path) -> Mark:
    """Return a fingerprint that changes with a file, or with a folder of tokens."""
    try:
        return tuple((file.name, _mark_of_file(file)) for file in files_in(path))
    except OSError:
        return _mark_of_file(path)


def _mark_of_file(file: Path) -> Mark:
    """Return a fingerprint of a file and its permissions, or None if it is missing."""
    try:
        status = file.stat()
    except OSError:
        return None
    content = (status.st_ino, status.st_size, status.st_mtime_ns)
    return *content, status.st_mode, status.st_uid, status.st_gid


TOKENS_INVALID = "tokens_file_invalid"
TLS_INVALID = "tls_files_invalid"
CHECK_CA_INVALID = "check_ca_file_invalid"
HTTP_REFUSED = "http_certificate_refused"
VALIDATE_EVERY_S = 60.0

_log = structlog.stdlib.get_logger("registry.node.tls_and_tokens")


class Protection:
    """Holds the HTTP port's tokens and certificates, and reloads them on change.

    Invariant: ``gate`` and ``certificates`` come from valid files.
    """

    def __init__(self, config: Config) -> None:
        """Raises ValueError with the reason if a file cannot be used."""
        tls, tokens_file = config.tls, config.auth.tokens_file
        self._tokens_file = Path(tokens_file)
        self.gate = Gate(read_tokens(self._tokens_file) if tokens_file else None)
        self.certificates: Certificates | None = None
        self._problems: dict[str, str] = {}
        # Empty unless clients would refuse the port's current certificate. In that
        # case, it maps the problem code HTTP_REFUSED to the reason.
        self._refused: dict[str, str] = {}
        self._flaws = NO_FLAWS
        self._watched: list[WatchedFiles] = []
        self.expiry = CertificateExpiry()
        if tokens_file:
            self.watch([self._tokens_file], TOKENS_INVALID, self._renew_tokens)
        if tls.cert_file:
            files = TlsFiles(tls.cert_file, tls.key_file, tls.client_ca_file)
            self.certificates = certificates = Certificates(
                files,
                are_clients_known_otherwise=bool(tokens_file),
                host=urlsplit(config.cluster.advertise).hostname or "",
            )
            cert_file = Path(tls.cert_file)
            self._lifetime = lifetime_in(cert_file)

            def renew() -> None:
                certificates.renew()
                self._lifetime = lifetime_in(cert_file)
                self._validate_certificate()

            self._tls_files = self.watch(list(files.paths), TLS_INVALID, renew)
            self.expiry.follow(HTTP, lambda: self._lifetime)

    def is_open_at(self, where: Address) -> bool:
        """True if other machines can use this port without a token or certificate."""
        certificates = self.certificates
        is_trusting = (
            certificates is None or certificates.context.verify_mode is ssl.CERT_NONE
        )
        return self.gate.is_open and is_trusting and not is_loopback(where.host)

    def warn_if_open(self, where: Address) -> None:
        """Warn if the port needs no authentication, or tokens travel unencrypted."""
        if self.is_open_at(where):
            _log.warning(
                "Every client that reaches this port may register services",
                http=str(where),
                hint="see docs/operations/security.md",
            )
        elif self.certificates is None and not is_loopback(where.host):
            _log.warning(
                "Tokens are not encrypted, unless a proxy or a mesh does it",
                http=str(where),
                hint="see docs/operations/security.md",
            )

    def problems(self) -> dict[str, str]:
        """Describe unusable files and expiring certificates, by problem code."""
        return self._problems | self._refused | self.expiry.problems()

    def look(self) -> None:
        """Reload the files that have changed."""
        for watched in self._watched:
            watched.look()

    def read_now(self) -> None:
        """Reload all changed files now, even files that have just been written."""
        for watched in self._watched:
            watched.read_now()

    async def run(self) -> None:
        """Watch the files until cancelled."""
        async with asyncio.TaskGroup() as group:
            for watched in self._watched:
                group.create_task(watched.run())
            group.create_task(self.expiry.run())
            if self.certificates is not None:
                group.create_task(self._keep_validating_certificate())

    def _validate_certificate(self) -> None:
        """Validate the certificate in use as a client would, and log new problems."""
        assert self.certificates is not None
        former, flaws = self._flaws, self.certificates.flaws()
        self._flaws = flaws
        has_ended = self._lifetime is not None and self._lifetime.ends_s <= time.time()
        # Leave out an expired certificate, which `expiry` reports.
        is_reported = flaws.itself and not has_ended
        self._refused = {HTTP_REFUSED: flaws.itself} if is_reported else {}
        if flaws != former and flaws != NO_FLAWS:
            # An unknown CA is only worth an info line: clients may trust a CA that this
            # machine does not.
            write = _log.warning if flaws.itself or flaws.name else _log.info
            write(
                "Clients may refuse the certificate",
                itself=flaws.itself,
                name=flaws.name,
                authority=flaws.authority,
                hint="docs/operations/security.md#renew-the-certificates",
            )

    async def _keep_validating_certificate(self) -> None:
        """Validate the certificate periodically, since validity depends on the date.

        A new certificate that was refused as not yet valid may have become valid.
        """
        while True:
            await asyncio.to_thread(self._validate_certificate)
            if self._flaws.itself and TLS_INVALID in self._problems:
                await asyncio.to_thread(self._tls_files.read_again)
            await asyncio.sleep(VALIDATE_EVERY_S)

    def watch(
        self, files: list[Path], problem: str, renew: Callable[[], None]
    ) -> WatchedFiles:
        """Call ``renew`` when ``files`` change.

        If ``renew`` raises ValueError, the error is shown under the code ``problem``.
        """

        def changed() -> None:
            try:
                renew()
            except ValueError as error:
                self._problems[problem] = str(error)
                _log.error("Files changed and cannot be used", reason=str(error))
            else:
                self._problems.pop(problem, None)
                _log.info("Files read again", files=[str(file) for file in files])

        watched = WatchedFiles(files, changed)
        self._watched.append(watched)
        return watched

    def _renew_tokens(self) -> None:
        self.gate.renew(read_tokens(self._tokens_file))


def unusable_files(config: Config) -> list[str]:
    """Describe each configured file that cannot be used."""
    only_tokens = msgspec.structs.replace(config, tls=TlsConfig())
    only_certificates = msgspec.structs.replace(config, auth=AuthConfig())
    mistakes = []
    for part in (only_tokens, only_certificates):
        try:
            certificates = Protection(part).certificates
        except ValueError as error:
            mistakes.append(str(error))
            continue
        if certificates is not None and (flaw := certificates.flaws().itself):
            file = config.tls.cert_file
            mistakes.append(f"clients refuse the certificate {file}: {flaw}")
    return mistakes
