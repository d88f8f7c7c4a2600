"""Runs commands in the pods of our namespace, and deletes pods."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from http import HTTPStatus

import aiohttp
import msgspec

from registry.support.kubernetes.api import ApiFailed
from registry.support.kubernetes.pod import Pod

RUN_S = 60.0
# How long to wait for a pod's deletion. It is longer than a replica's grace period.
DELETE_S = 120.0
PAUSE_S = 0.2
MAX_OUTPUT_BYTES = 1024 * 1024
# The WebSocket subprotocol of `exec`. The first byte of each message names its stream.
PROTOCOL = "v4.channel.k8s.io"
STDOUT, STDERR, RESULT = 1, 2, 3


class _Result(msgspec.Struct):
    status: str = ""
    message: str = "the connection ended"


class Pods:
    """The pods in our namespace. The methods raise ApiFailed."""

    def __init__(self, own: Pod) -> None:
        self._own = own

    def run(self, name: str, container: str, *command: str) -> str:
        """Return what a command has printed, if it succeeds. Like `kubectl exec`."""
        return asyncio.run(self._run(name, container, command))

    def delete(self, name: str) -> None:
        """Delete a pod, and wait until it has ended."""
        asyncio.run(self._delete(name))

    async def _run(self, name: str, container: str, command: tuple[str, ...]) -> str:
        query = [("container", container), ("stdout", "1"), ("stderr", "1")]
        query += [("command", word) for word in command]
        streams = {STDOUT: b"", STDERR: b"", RESULT: b""}
        async with (
            self._session(f"run a command in {name}", RUN_S) as session,
            session.ws_connect(
                f"{name}/exec", params=query, protocols=[PROTOCOL]
            ) as ws,
        ):
            async for message in ws:
                if isinstance(data := message.data, bytes) and data[1:]:
                    streams[data[0]] = (streams[data[0]] + data[1:])[:MAX_OUTPUT_BYTES]
        result = msgspec.json.decode(streams[RESULT] or b"{}", type=_Result)
        if result.status != "Success":
            said = streams[STDERR].decode(errors="replace").strip() or result.message
            raise ApiFailed(f"in {name}: {said}")
        return streams[STDOUT].decode(errors="replace")

    async def _delete(self, name: str) -> None:
        async with self._session(f"delete the pod {name}", DELETE_S) as session:
            deleted = await _uid(session, "DELETE", name)
            # Compare the uid, because a StatefulSet gives the same name to a new pod at
            # once.
            while deleted and await _uid(session, "GET", name) == deleted:
                await asyncio.sleep(PAUSE_S)

    @asynccontextmanager
    async def _session(
        self, purpose: str, within_s: float
    ) -> AsyncIterator[aiohttp.ClientSession]:
        own = self._own
        try:
            async with (
                asyncio.timeout(within_s),
                aiohttp.ClientSession(
                    f"{own.api_url}/api/v1/namespaces/{own.namespace()}/pods/",
                    headers={"Authorization": f"Bearer {own.token()}"},
                    connector=aiohttp.TCPConnector(ssl=own.tls_context()),
                ) as session,
            ):
                yield session
        except aiohttp.ClientResponseError as error:
            text = f"the API server answered {error.status}"
            raise ApiFailed(f"could not {purpose}: {text}") from None
        except (OSError, aiohttp.ClientError) as error:
            reason = str(error) or f"it took more than {within_s:g} s"
            raise ApiFailed(f"could not {purpose}: {reason}") from None


async def _uid(session: aiohttp.ClientSession, method: str, name: str) -> str:
    """Return the id of the pod in the response; empty if there is no such pod."""
    async with session.request(method, name) as response:
        if response.status == HTTPStatus.NOT_FOUND:
            return ""
        response.raise_for_status()
        return str((await response.json())["metadata"]["uid"])
