"""Changes one instance of `shop` with py-consul: `manage.py ACTION ID [PORT]`."""

import sys

import consul

action, instance_id = sys.argv[1:3]
service = consul.Consul().agent.service
if action == "register":
    port = int(sys.argv[3])
    check = consul.Check.http(f"http://127.0.0.1:{port}/health", "1s")
    assert service.register("shop", instance_id, "127.0.0.1", port, check=check)
elif action == "deregister":
    assert service.deregister(instance_id)
else:
    is_on = {"begin-maintenance": True, "end-maintenance": False}[action]
    assert service.maintenance(instance_id, is_on, "new disk")
