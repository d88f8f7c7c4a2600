"""Writes the copies of another datacenter into a server, as a link does."""

import hashlib
import itertools

from registry.model import HELD_BACK_MARK, Copy, RegistrationRequest

_steps = itertools.count(1)


class Link:
    """``api`` is a ``Harness``. ``options`` go to each of its requests."""

    def __init__(self, api, datacenter="west", **options):
        self.api, self.datacenter, self.options = api, datacenter, options
        self.path, self.term = f"/syncs/@{datacenter}", 0

    async def report(self, **fields):
        """Begin or renew the link; `failover=["*"]` switches the failover on."""
        body = {"kind": "datacenter", "holder": "test", "ttl_seconds": 600} | fields
        answer = await self.api.request("PUT", self.path, body=body, **self.options)
        assert answer.status == 200, answer.json
        self.term = answer.json["term"]
        return self

    async def put(
        self, host, port=80, name="shop", *, id="", item=(), held_back=False, **fields
    ):
        """Write a copy, and return its id. ``item``: trouble, status, annotations."""
        service_id = f"{id or f'{name}-{host}-{port}'}@{self.datacenter}"
        body = {"name": name, "host": host, "port": port} | fields
        digest = hashlib.sha256(repr((body, item)).encode()).hexdigest()[:12]
        digest += HELD_BACK_MARK if held_back else ""
        copy = {"service_id": service_id, "registration": body, "digest": digest}
        await self._write(put=[copy | {"origin": self.datacenter} | dict(item)])
        return service_id

    async def put_unchecked(self, host, annotations, name="shop"):
        """Store a copy with annotations that `/syncs` would refuse; return its id."""
        there, context = f"@{self.datacenter}", self.api.context
        copy = RegistrationRequest(
            name + there, host, 80, service_id=f"{name}-{host}-80{there}",
            annotations=tuple(annotations.items()), copy=Copy(there, "test", "1", ""),
            is_separate=True, shares_address=True, ttl_seconds=0.0,
        )  # fmt: skip
        fence, deadline_s = (self.term, next(_steps)), context.deadline_s()
        await context.registrar.register_copy(copy, fence, deadline_s=deadline_s)
        return copy.service_id

    async def remove(self, *ids):
        await self._write(remove=ids)

    async def end(self):
        """Stop the link, and remove it with its copies."""
        await self.report(stopping=True)
        answer = await self.api.request("DELETE", self.path, **self.options)
        assert answer.status == 200, answer.json

    async def _write(self, **changes):
        body = {"term": self.term, "step": next(_steps)} | changes
        path = f"{self.path}/copies"
        answer = await self.api.request("POST", path, body=body, **self.options)
        assert (answer.status, answer.json) == (200, {"remarks": []}), answer.json
