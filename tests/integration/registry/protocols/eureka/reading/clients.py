"""How the real clients keep their copy of the registry, with their quirks.

They follow Netflix's ``DiscoveryClient`` (which Spring Cloud uses), py-eureka-client
0.13 and eureka-js-client 4.5. All read JSON here.
"""

from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

Instance = dict[str, Any]
# Returns the content of "applications" for a path: "" or "delta".
Fetch = Callable[[str], Awaitable[Any]]


class JavaClient:
    def __init__(self) -> None:
        self.apps: dict[str, dict[str, Instance]] = {}
        self.full_reads = 0

    def instances(self) -> list[Instance]:
        return [instance for app in self.apps.values() for instance in app.values()]

    async def refresh(self, fetch: Fetch) -> None:
        if not self.apps or not self.merge(await fetch("delta")):
            self.full_reads += 1
            self.replace(await fetch(""))

    def replace(self, whole: Any) -> None:
        self.apps = {app["name"]: _by_id(app) for app in whole["application"]}

    def merge(self, delta: Any) -> bool:
        for app in delta["application"]:
            for instance in app["instance"]:
                self.apply(app, instance)
        counts = sorted(Counter(i["status"] for i in self.instances()).items())
        return bool(delta["apps__hashcode"] == "".join(f"{s}_{n}_" for s, n in counts))

    def apply(self, app: Any, instance: Instance) -> None:
        name, own = instance["app"], instance["instanceId"]
        if instance["actionType"] != "DELETED":
            self.apps.setdefault(name, _by_id(app))[own] = instance
        elif name in self.apps:
            self.apps[name].pop(own, None)
            if not self.apps[name]:
                del self.apps[name]


class PythonClient(JavaClient):
    """It skips a delta that looks like the last one, and loses new applications."""

    last: tuple[str, str] | None = None

    def replace(self, whole: Any) -> None:
        super().replace(whole)
        self.last = whole["versions__delta"], whole["apps__hashcode"]

    def merge(self, delta: Any) -> bool:
        last, self.last = self.last, (delta["versions__delta"], delta["apps__hashcode"])
        return last == self.last or super().merge(delta)

    def apply(self, app: Any, instance: Instance) -> None:
        known = self.apps.get(app["name"], {})
        if instance["actionType"] == "DELETED":
            known.pop(instance["instanceId"], None)
        else:
            known[instance["instanceId"]] = instance


class JsClient:
    """It reads everything only once, and changes the first of an application."""

    def __init__(self) -> None:
        self.apps: dict[str, list[Instance]] = {}
        self.vips: dict[str, list[Instance]] = {}
        self._path = ""

    async def refresh(self, fetch: Fetch) -> None:
        for app in (await fetch(self._path))["application"]:
            for instance in app["instance"]:
                self._apply(instance)
        self._path = "delta"

    def _apply(self, instance: Instance) -> None:
        action = instance["actionType"]
        of_app = self.apps.setdefault(instance["app"], [])
        vips = instance["vipAddress"].split(",")
        for known in (*[self.vips.setdefault(vip, []) for vip in vips], of_app):
            addresses = [address_of(each) for each in known]
            if address_of(instance) not in addresses:
                if action != "DELETED" and instance["status"] == "UP":
                    known.append(instance)
            elif action != "ADDED":
                at = 0 if known is of_app else addresses.index(address_of(instance))
                known[at : at + 1] = [instance] if action == "MODIFIED" else []


def address_of(instance: Instance) -> tuple[str, int]:
    return instance["hostName"], instance["port"]["$"]


def _by_id(app: Any) -> dict[str, Instance]:
    return {instance["instanceId"]: instance for instance in app["instance"]}
