"""Posts to shop through the proxy until stdin closes; prints a line for each call."""

import os
import select
import sys
import threading
from urllib.request import urlopen

EVERY_S = 0.2


def _post():
    url = f"{os.environ['SERVICE_REGISTRY_PROXY']}/shop/orders"
    try:
        with urlopen(url, b"apples", timeout=30) as response:
            result = response.read().decode()
    except Exception as error:
        result = repr(error)
    os.write(1, f"{result}\n".encode())


if __name__ == "__main__":
    while not select.select([sys.stdin], [], [], EVERY_S)[0]:
        threading.Thread(target=_post).start()
