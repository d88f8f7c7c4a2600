"""The clients of keys and sessions (`tests/programs/keys/`), over HTTP."""

import time
from random import Random

import aiohttp

from tests.programs.chaos.workload.calls import Scene
from tests.programs.chaos.workload.web import WRITE_S, exchange
from tests.programs.keys.clients import KeyClients, Response

# Sessions and lock-delays need 3 s, but their time stands still on a busy machine.
OVER_WITHIN_S = 20.0


async def use_keys(scene: Scene) -> None:
    """Write, lock and watch; in the end wait until all sessions are over."""

    async def send(
        replica: str, method: str, target: str, body: bytes
    ) -> Response | None:
        url = scene.bed.url(replica) + target
        try:
            answer = await exchange(
                scene.session, method, url, deadline_s=WRITE_S, body=body or None
            )
        except aiohttp.ClientConnectorError:
            return None
        except aiohttp.ClientError, TimeoutError:
            return Response(0)
        return Response(answer.status, answer.index, answer.body)

    random = Random(f"{scene.seed}/keys")
    clients = KeyClients(
        scene.bed.node_ids, send, scene.recorder.add, time.monotonic, random
    )
    await clients.run(scene.is_over)
    await clients.finish(OVER_WITHIN_S)
