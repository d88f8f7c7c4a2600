import itertools
import os
import signal
import sys
import threading
import time
from urllib.parse import urlsplit

import consul

port = int(sys.argv[1])
own_id = f"shop-{port}"
urls = map(urlsplit, os.environ["SERVICE_REGISTRY_URL"].split(","))
replicas = [consul.Consul(url.hostname, url.port, scheme=url.scheme, connections_timeout=2) for url in urls]


def write(request):
    for _ in range(len(replicas)):
        try:
            if request(replicas[0].agent):
                return True
        except (OSError, consul.ConsulException) as error:
            print("registry:", error, file=sys.stderr)
        replicas.append(replicas.pop(0))
    return False


def watch(clients):
    for client in itertools.cycle(clients):
        index = None
        try:
            while True:
                known = index
                index, entries = client.health.service("shop", passing=True, index=index, wait="5s")
                if index != known:
                    print([entry["Service"]["Port"] for entry in entries], flush=True)
        except (OSError, consul.ConsulException) as error:
            print("registry:", error, file=sys.stderr)
            time.sleep(0.5)


threading.Thread(target=watch, args=[replicas.copy()], daemon=True).start()
signal.signal(signal.SIGTERM, lambda *_: sys.exit())
try:
    while True:
        write(lambda agent: agent.service.register("shop", own_id, "127.0.0.1", port, check=consul.Check.ttl("5s")))
        while write(lambda agent: agent.check.ttl_pass(f"service:{own_id}")):
            time.sleep(1)
        time.sleep(1)
finally:
    write(lambda agent: agent.service.deregister(own_id))
