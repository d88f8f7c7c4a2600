import signal
import sys
import time

from py_eureka_client import eureka_client

client = eureka_client.init(
    eureka_server="http://eureka:TOKEN@localhost:8100/eureka,"
    "http://eureka:TOKEN@localhost:8110/eureka,"
    "http://eureka:TOKEN@localhost:8120/eureka",
    app_name="shop",
    instance_host="127.0.0.1",
    instance_ip="127.0.0.1",
    instance_port=int(sys.argv[1]),
    renewal_interval_in_secs=1,
    duration_in_secs=15,
)
signal.signal(signal.SIGTERM, lambda *_: sys.exit())

known = None
try:
    while True:
        up = client.applications.get_application("SHOP").up_instances
        ports = sorted(instance.port.port for instance in up)
        if ports != known:
            print(known := ports, flush=True)
        time.sleep(0.05)
finally:
    eureka_client.stop()
