"""A crowd of clients that vanishes is cleared away over several turns of the loop."""

import asyncio
import ssl
from itertools import pairwise
from weakref import WeakSet

import pytest
import uvloop

from bench.fakes.clock import LoopClock
from bench.launchers.certificates import Authority
from registry.http.access.certificates import Certificates
from registry.http.connections.sockets import reset_at_close
from registry.http.fast import fast_path
from tests.support.api.harness import LOOPBACK
from tests.support.api.surface import context_of, server_of
from tests.support.api.tls import files_of
from tests.support.api.use_cases import UseCases
from tests.support.until import STEP_DEADLINE_S, until

CROWD, ENDS_PER_TURN = 24, 3


@pytest.mark.parametrize("path", ["/events?service=web", "/services"])
@pytest.mark.parametrize("end", ["reset", "TLS, reset", "TLS, no close_notify"])
def test_only_some_connections_are_freed_in_a_turn(path, end, tmp_path, monkeypatch):
    monkeypatch.setattr(fast_path, "END_COSTS", fast_path.SHARE.starts / ENDS_PER_TURN)
    trust = serving = None
    if "TLS" in end:
        authority = Authority(tmp_path)
        trust = ssl.create_default_context(cafile=str(authority.ca_file))
        files = files_of(authority)
        serving = Certificates(files, are_clients_known_otherwise=True).context

    async def connect(port):
        reader, writer = await asyncio.open_connection("localhost", port, ssl=trust)
        writer.write(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        assert b" 200 " in await reader.readline()
        reset_at_close(writer.transport, resets="reset" in end)
        return writer

    async def scenario():
        context = context_of(UseCases(clock=LoopClock()))
        server = server_of(context, host=LOOPBACK, port=0, tls=serving)
        await server.start()
        async with asyncio.timeout(STEP_DEADLINE_S):
            writers = [await connect(server.port) for _ in range(CROWD)]
            await until(lambda: not server._connections._young)
            alive = WeakSet(server._connections._open)
            counts, unclosed = [len(alive)], [len(alive)]
            for writer in writers:
                writer.transport.abort()
            while counts[-1]:
                await asyncio.sleep(0)
                counts.append(len(alive))
                unclosed.append(sum(not one.transport.is_closing() for one in alive))
        await server.stop()
        return counts, unclosed

    counts, unclosed = uvloop.run(scenario())

    assert counts[0] == CROWD
    assert largest_step(counts) <= CROWD / 2
    if "reset" not in end:  # The loop itself closes a socket that was reset.
        assert largest_step(unclosed) <= CROWD / 2


def largest_step(counts):
    return max(before - after for before, after in pairwise(counts))
