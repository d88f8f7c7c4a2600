"""A database that SAP's own driver takes for SAP HANA: it logs in and writes entries.

It runs in a thread, and keeps one table in memory. So the client's side is proved, with
faults at the moments that matter; what real SQL does is not.
"""

import asyncio
import hashlib
import hmac
import os
import re
import ssl
import struct
import threading
from collections import deque
from collections.abc import Sequence
from types import TracebackType

from tests.support.sinks import hana_wire as wire
from tests.support.sinks.hana_wire import Part, Segment, Value

SYNTAX, LOGIN_FAILED, NO_TABLE, TABLE_THERE, TOO_LONG, LOCK_TIMEOUT = (
    257,
    10,
    259,
    288,
    274,
    131,
)
DDL, UPSERT, SELECT, COMMIT, ROLLBACK, CONNECT, DISCONNECT = 1, 2, 5, 11, 12, 14, 18
METHOD = b"SCRAMSHA256"
# Of a connection: among them its id, and that it may send arrays.
SETTINGS: dict[int, int | bytes] = {
    1: 7, 2: True, 4: True, 11: b"EMU", 12: 8, 14: True, 18: True,
}  # fmt: skip
_TYPES = {
    "NVARCHAR": wire.NVARCHAR,
    "TIMESTAMP": wire.LONGDATE,
    "BIGINT": wire.BIGINT,
}
# SAP HANA SQL Reference, "Heterogeneous Create Partition Clauses": of the partitions
# that are made by themselves, only those in two parentheses may have an interval.
_BY_INTERVAL = re.compile(r"PARTITION BY RANGE \(\w+\) \(\(PARTITION .*\)\)")
_COLUMN = re.compile(r'"?(\w+)"? (NVARCHAR|TIMESTAMP|BIGINT)(?:\((\d+)\))?')


class Refusal(Exception):
    """An error that the client is told."""

    def __init__(self, code: int, text: str) -> None:
        super().__init__(text)
        self.code = code


class HanaEmulator:
    """One database with one user. ``faults`` are met one by one, each at its moment.

    ``before_execute``, ``before_commit``, ``after_commit``: the connection breaks;
    ``garbage``: an answer that is none; ``busy``: a lock is not given in time;
    ``none``: a commit that succeeds.
    """

    def __init__(
        self, user: str, password: str, *, tls: ssl.SSLContext | None = None
    ) -> None:
        self.user, self.password = user, password
        # Of the table, in order; empty: there is none.
        self.columns: dict[str, tuple[int, int]] = {}
        self.rows: dict[tuple[Value, ...], list[Value]] = {}
        self.faults: deque[str] = deque()
        self.logins = self.refused_logins = 0
        self.port = 0
        # The one that a client asked for last.
        self.tenant = ""
        self._tls = tls
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, daemon=True)

    def __enter__(self) -> HanaEmulator:
        """Listen on a free port of loopback."""
        self._thread.start()
        listening = asyncio.run_coroutine_threadsafe(self._listen(), self._loop)
        self.port = listening.result(10)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        """End all connections."""
        asyncio.run_coroutine_threadsafe(self._end(), self._loop).result(10)
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(10)
        self._loop.close()

    def meets(self, fault: str) -> bool:
        """Take the next fault, if it is this one."""
        if self.faults and self.faults[0] == fault:
            self.faults.popleft()
            return True
        return False

    async def _listen(self) -> int:
        serve, tls = self._serve, self._tls
        self._server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls)
        port: int = self._server.sockets[0].getsockname()[1]
        return port

    async def _end(self) -> None:
        self._server.close()
        tasks = asyncio.all_tasks() - {asyncio.current_task()}
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def _serve(
        self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        try:
            await Session(self, reader, writer).run()
        except OSError, EOFError, asyncio.CancelledError:
            pass  # The client is gone, or a fault was met.
        finally:
            writer.close()


class Session:
    """One connection; what it writes is seen when it commits."""

    def __init__(
        self,
        database: HanaEmulator,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        self._database = database
        self._reader = reader
        self._writer = writer
        self._written: list[list[Value]] = []
        self._salt, self._challenge = os.urandom(16), os.urandom(48)
        self._offer = b""
        self._is_in = False

    async def run(self) -> None:
        """Answer requests until the client leaves."""
        await self._reader.readexactly(14)
        self._writer.write(struct.pack(">bhbh2x", 4, 20, 4, 1))
        while True:
            head = await self._reader.readexactly(wire.PACKET.size)
            session, number, length, _, count, _ = wire.PACKET.unpack(head)
            body = await self._reader.readexactly(length)
            segments = wire.read_segments(body, count)
            answer = b"".join(
                map(self._answer, segments, range(1, count + 1), strict=False)
            )
            if self._database.meets("garbage"):
                # Zeros: some other bytes end the driver, and the process with it.
                answer = bytes(len(answer) + 64)
            size = len(answer)
            # A session that is in has an id.
            session_id = 7 if self._is_in else session
            self._writer.write(
                wire.PACKET.pack(session_id, number, size, size, count, 0) + answer
            )
            await self._writer.drain()

    def _answer(self, segment: Segment, number: int) -> bytes:
        try:
            function, parts = self._carry_out(segment)
        except Refusal as error:
            said = str(error).encode()
            layout = struct.pack("<iiiB5s", error.code, 0, len(said), 1, b"HY000")
            part = Part(wire.ERROR, 1, layout + said + b"\0")
            return wire.reply(number, 0, [part], failed=True)
        return wire.reply(number, function, parts, failed=False)

    def _carry_out(self, segment: Segment) -> tuple[int, Sequence[Part]]:
        parts = segment.parts
        match segment.message:
            case 82:
                # Which tenant: key 1. The answer: it is this connection's.
                tenant = parts[wire.CONNECT_INFO].data
                self._database.tenant = tenant[4 : 4 + tenant[2]].decode()
                return 0, [wire.options({4: True})._replace(kind=wire.CONNECT_INFO)]
            case 65:
                return 0, [self._begin_login(parts[wire.AUTHENTICATION])]
            case 66:
                return CONNECT, self._log_in(parts[wire.AUTHENTICATION])
            case 2 | 3:
                return self._state(wire.text(parts[wire.COMMAND].data))
            case 13:
                return UPSERT, self._upsert(parts[wire.PARAMETERS])
            case 67:
                return COMMIT, [self._commit()]
            case 68:
                self._written.clear()
                return ROLLBACK, []
            case 77:
                return DISCONNECT, []
        return 0, []

    # -- login: SCRAMSHA256, with the proof of the password checked

    def _begin_login(self, part: Part) -> Part:
        _, *offers = wire.read_fields(part.data)
        self._offer = dict(zip(offers[::2], offers[1::2], strict=True))[METHOD]
        challenge = wire.fields(self._salt, self._challenge)
        return Part(wire.AUTHENTICATION, 1, wire.fields(METHOD, challenge))

    def _log_in(self, part: Part) -> list[Part]:
        user, _, proof = wire.read_fields(part.data)[:3]
        database = self._database
        salted = _mac(database.password.encode(), self._salt)
        key = hashlib.sha256(salted).digest()
        signed = self._salt + self._challenge + self._offer
        signature = _mac(hashlib.sha256(key).digest(), signed)
        expected = bytes(a ^ b for a, b in zip(key, signature, strict=True))
        if proof[-32:] != expected or user.decode().upper() != database.user.upper():
            database.refused_logins += 1
            raise Refusal(LOGIN_FAILED, "authentication failed")
        self._is_in = True
        database.logins += 1
        accepted = wire.fields(METHOD, b"")
        return [Part(wire.AUTHENTICATION, 1, accepted), wire.options(SETTINGS)]

    # -- what it does

    def _state(self, sql: str) -> tuple[int, list[Part]]:
        columns = self._database.columns
        if sql.startswith("CREATE COLUMN TABLE"):
            if columns:
                raise Refusal(TABLE_THERE, "cannot use duplicate table name")
            if "DYNAMIC INTERVAL" in sql and not _BY_INTERVAL.search(sql):
                raise Refusal(SYNTAX, "sql syntax error")
            for name, kind, width in _COLUMN.findall(sql):
                columns[name] = _TYPES[kind], int(width or 8)
            return DDL, [_flags(committed=True)]
        if not columns:
            raise Refusal(NO_TABLE, "invalid table name")
        statement = Part(wire.STATEMENT_ID, 1, struct.pack("<q", 1))
        if sql.startswith("SELECT"):
            return SELECT, [statement, *wire.empty_result("EVENT_ID")]
        return UPSERT, [statement, wire.parameter_meta(columns)]

    def _upsert(self, part: Part) -> list[Part]:
        database = self._database
        if database.meets("before_execute"):
            self._break()
        if database.meets("busy"):
            raise Refusal(LOCK_TIMEOUT, "transaction rolled back by lock wait timeout")
        rows = wire.read_rows(part, len(database.columns))
        for row in rows:
            for value, (name, (_, width)) in zip(
                row, database.columns.items(), strict=True
            ):
                if isinstance(value, str) and len(value) > width:
                    raise Refusal(TOO_LONG, f"inserted value too large: {name}")
        self._written += rows
        affected = struct.pack("<i", 1) * len(rows)
        return [Part(wire.ROWS_AFFECTED, len(rows), affected), _flags(committed=False)]

    def _commit(self) -> Part:
        database = self._database
        if database.meets("before_commit"):
            self._break()
        database.meets("none")
        database.rows.update({(row[0], row[1]): row for row in self._written})
        self._written.clear()
        if database.meets("after_commit"):
            self._break()
        return _flags(committed=True)

    def _break(self) -> None:
        self._writer.transport.abort()
        raise ConnectionAbortedError


def _mac(key: bytes, message: bytes) -> bytes:
    return hmac.new(key, message, hashlib.sha256).digest()


def _flags(*, committed: bool) -> Part:
    """Say what became of the transaction: else a lost one would pass for committed."""
    part = wire.options({1 if committed else 4: True})
    return part._replace(kind=wire.TRANSACTION_FLAGS)
