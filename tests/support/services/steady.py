"""Programs that serve or call the service `shop` steadily, until they are ended.

    steady.py serve PORT
    steady.py proxy PORT RESULTS            under `registry run --proxy`
    steady.py library PORT RESULTS LISTS

A caller appends a line for each GET to RESULTS: the instance's port, or the error.
"""

import http.server
import os
import sys
import threading
import time
import urllib.request

GAP_S = 0.05
TIMEOUT_S = 5.0


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = str(self.server.server_port).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def by_proxy():
    url = f"{os.environ['SERVICE_REGISTRY_PROXY']}/shop/"

    def get():
        with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
            return response.read().decode()

    return get


def by_library(port, lists):
    from registry.client import Registry
    from registry.client.integrations.requests import ServiceSession

    registry = Registry(cache_dir=lists)
    registry.keep_registered("app", host="127.0.0.1", port=port)
    session = ServiceSession(registry)
    return lambda: session.get("registry://shop/", timeout=TIMEOUT_S).text


def main(role, port, results="", lists=""):
    server = http.server.ThreadingHTTPServer(("127.0.0.1", int(port)), Handler)
    if role == "serve":
        server.serve_forever()
    threading.Thread(target=server.serve_forever, daemon=True).start()
    get = by_proxy() if role == "proxy" else by_library(int(port), lists)
    with open(results, "a", buffering=1) as file:
        while True:
            try:
                result = get()
            except Exception as error:
                result = repr(error)
            file.write(f"{result!r}\n")
            time.sleep(GAP_S)


if __name__ == "__main__":
    main(*sys.argv[1:])
