"""An instance behind Envoy: `echo.py NAME PORT [CERT KEY]`. It prints POSTs' paths."""

import asyncio
import ssl
import sys

from aiohttp import web

NAME, PORT, *KEY_PAIR = sys.argv[1:]


async def answer(request: web.Request) -> web.StreamResponse:
    if request.headers.get("Upgrade") == "websocket":
        socket = web.WebSocketResponse()
        await socket.prepare(request)
        async for message in socket:
            await socket.send_str(message.data)
        return socket
    size = len(await request.read())
    if request.method == "POST":
        print(request.path, flush=True)  # noqa: T201
    if "break" in request.query and request.transport:
        request.transport.abort()
    if pause_s := request.query.get("pause"):
        events = web.StreamResponse(headers={"Content-Type": "text/event-stream"})
        await events.prepare(request)
        await events.write(b"data: first\n")
        await asyncio.sleep(float(pause_s))
        await events.write(b"data: last\n")
        return events
    headers = {name.lower(): value for name, value in request.headers.items()}
    return web.json_response(
        {"name": NAME, "path": request.raw_path, "size": size, "headers": headers},
        status=int(request.query.get("status", 200)),
        headers=[("Set-Cookie", each) for each in request.query.getall("cookie", [])],
    )


app = web.Application(client_max_size=0)
app.router.add_route("*", "/{path:.*}", answer)
tls = None
if KEY_PAIR:
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
    tls.minimum_version = ssl.TLSVersion.TLSv1_3
    tls.load_cert_chain(*KEY_PAIR)
web.run_app(app, host="127.0.0.1", port=int(PORT), ssl_context=tls)
