"""Instances of py-eureka-client in one process, each registered at several servers.

python eureka_instances.py SETTINGS SERVERS APP PORT…

SETTINGS is a JSON object of arguments for the client, and SERVERS has commas between
the URLs. It needs the library on PYTHONPATH, and runs until it is killed.
"""

import asyncio
import json
import sys


async def main(settings: str, servers: str, app: str, *ports: str) -> None:
    """Register; the library sends the heartbeats from threads of its own."""
    from py_eureka_client.eureka_client import EurekaClient

    for port in ports:
        for server in servers.split(","):
            await EurekaClient(
                eureka_server=f"{server}/eureka",
                app_name=app,
                instance_host="127.0.0.1",
                instance_ip="127.0.0.1",
                instance_port=int(port),
                should_discover=False,
                **json.loads(settings),
            ).start()
    print("registered", flush=True)
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
