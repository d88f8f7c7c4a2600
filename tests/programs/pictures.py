"""`make pictures`: writes the pictures of the console that the docs show.

The console runs on sample data, so that the pictures differ only if the console does.
"""

import asyncio
import math
import sys
from io import BytesIO
from itertools import cycle, islice
from pathlib import Path
from random import Random
from unittest.mock import patch

from PIL import Image

from registry.telemetry.activity import MAX_SAMPLES, Sample
from tests.support.api.harness import Harness, running
from tests.support.api.noted_callers import note_callers, note_traffic
from tests.support.api.noted_rounds import Called, note_round
from tests.support.fakes.clock import LoopClock
from tests.support.machine.browser import Page, browsing

# Service -> number of instances, and what it calls.
SERVICES = {
    "web": (4, "shop search login cart checkout reviews"),
    "mobile-api": (3, "shop search login cart checkout"),
    "back-office": (1, "orders billing reports login"),
    "shop": (4, "catalog prices stock images recommend"),
    "search": (4, "catalog search-index"),
    "login": (3, "users sessions"),
    "cart": (3, "prices stock sessions"),
    "checkout": (2, "orders payments prices stock"),
    "reviews": (2, "users images"),
    "reports": (1, "warehouse ledger biling"),
    "billing": (3, "payments ledger mail tax"),
    "orders": (3, "orders-db shipping mail queue"),
    "payments": (3, "fraud ledger queue"),
    "catalog": (3, "catalog-db cache"),
    "prices": (2, "tax cache"),
    "stock": (3, "catalog-db queue"),
    "recommend": (2, "catalog-db cache"),
    "users": (2, "users-db cache"),
    "shipping": (2, "queue"),
    "mail": (2, "queue"),
    "sessions": (2, "cache"),
    "images": (2, ""),
    "search-index": (3, ""),
    "warehouse": (1, ""),
    "ledger": (2, ""),
    "tax": (2, ""),
    "fraud": (2, ""),
    "orders-db": (2, ""),
    "catalog-db": (2, ""),
    "users-db": (2, ""),
    "cache": (3, ""),
    "queue": (3, ""),
}
UNNAMED = [("10.0.9.4", "shop"), ("10.0.9.4", "search"), ("10.0.9.5", "search")]
HOSTS = 10
FAILING_HOST = "10.0.1.2"
# Minutes ago -> the share of shop's canary from then on.
STEPS = {24: 5, 16: 10, 8: 25}
# File -> address, a text to wait for, width and height.
VIEWS = {
    "console": ("", "biling", 1200, 1580),
    "map": ("map", "asks for an unknown name", 1200, 840),
    "service": ("services/shop", "What it calls", 1200, 1540),
    "machines": ("machines", FAILING_HOST, 1200, 840),
}


async def pictures() -> dict[str, bytes]:
    """Return all pictures by the name of their file."""
    found = {}
    async with running() as harness, browsing() as page:
        await _fill(harness)
        await page.call("Emulation.setScrollbarsHidden", hidden=True)
        for name, (address, text, width, height) in VIEWS.items():
            await page.open(f"{harness.url}/#/{address}")
            for suffix in ("", "-dark"):
                await page.look(width=width, height=height, dark=bool(suffix))
                found[f"{name}{suffix}.png"] = await _picture(page, text)
        await page.look(width=1200, height=700)
        await page.open(f"{harness.url}/#/services/stock/stock-3")
        await page.click("button", "Drain …")
        found["drain.png"] = await _picture(page, "last healthy instance")
    return {name: _with_palette(png) for name, png in found.items()}


async def _picture(page: Page, text: str) -> bytes:
    """Return what is seen as soon as this text is there."""
    await page.until("document.getElementById('live')?.textContent == 'live'")
    await page.until(f"document.body.textContent.includes({text!r})")
    await asyncio.sleep(1.0)  # Lists and graphs have their own requests.
    return await page.screenshot()


def _with_palette(png: bytes) -> bytes:
    """With 256 colours, a file has less than half the size."""
    image, small = Image.open(BytesIO(png)).convert("RGB"), BytesIO()
    image = image.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=1)
    image.save(small, "PNG", optimize=True)
    return small.getvalue()


async def _register(harness: Harness) -> None:
    hosts, failing = cycle(range(1, HOSTS + 1)), []
    for port, (name, (count, _)) in enumerate(SERVICES.items(), 9000):
        for number, host in enumerate(islice(hosts, count), 1):
            instance = {
                "name": name,
                "service_id": f"{name}-{number}",
                "host": f"10.0.1.{host}",
                "port": port,
                "zone": f"eu-{1 + host % 2}",
                "version": "2.1.0" if number == count and name != "shop" else "2.0.4",
                "tags": ["http"],
                "metadata": {
                    "owner": f"team-{name}",
                    "runbook": f"https://wiki.example/{name}",
                },
            }
            assert (await harness.register(instance)).status == 200
            if instance["host"] == FAILING_HOST:
                failing.append(instance["service_id"])
    note = {"status": "unhealthy", "note": "the disk is full"}
    for service_id in failing[1:6]:
        await harness.request("POST", f"/heartbeat/{service_id}", body=note)


async def _release(harness: Harness) -> None:
    """Register everything an hour ago, and let shop release a canary since."""
    last_hour, random = harness.context.versions.last_hour, Random(7)
    now_ms, pct = harness.cases.clock.wall_ms(), 0
    new = {"name": "shop", "host": "10.0.1.3", "port": 9003, "version": "2.1.0"}
    with patch.object(LoopClock, "wall_ms", lambda _: now_ms - 1000 * ago_s):
        ago_s = 3700
        await _register(harness)
        found = (await harness.get("/services/shop")).json["instances"]
        old = [f"{one['host']}:{one['port']}" for one in found]
        ago_s = 3660
        last_hour.restored()
        for ago_s in range(3650, -1, -10):
            if ago_s == 60 * max(STEPS) + 60:
                await harness.register(new | {"service_id": "shop-5", "zone": "eu-2"})
            if ago_s / 60 in STEPS:
                pct = STEPS[ago_s // 60]
                step = {"version": "2.1.0", "pct": pct}
                await harness.request("PUT", "/services/shop/canary", body=step)
            calls = 2200 + 200 * math.sin(ago_s / 300)
            each = [(at, "2.0.4", round(calls * (100 - pct) / 300)) for at in old]
            each += [("10.0.1.3:9003", "2.1.0", round(calls * pct / 100))] * (pct > 0)
            called = [
                Called(at, v, n, random.randint(0, n // 150), random.uniform(22, 38))
                for at, v, n in each
            ]
            await note_round(harness, "shop", *called)
            await last_hour.look(now_ms - 1000 * ago_s)


async def _call(harness: Harness) -> None:
    pairs = [
        (name, to) for name, (_, calls) in SERVICES.items() for to in calls.split()
    ]
    await note_callers(harness, [*pairs, *UNNAMED])
    random = Random(7)
    for pair in pairs:
        if "shop" in pair:
            await note_traffic(
                harness,
                *pair,
                per_second=random.randint(20, 300),
                error_ratio=random.uniform(0, 0.006),
                median_ms=random.uniform(3, 30),
            )


async def _fill(harness: Harness) -> None:
    await _release(harness)
    await _call(harness)
    drain = {"reason": "new disk", "seconds": 3600}
    await harness.request("POST", "/instances/stock-2/drain", body=drain)
    for service_id in ("checkout-1", "checkout-2"):
        await harness.request("DELETE", f"/deregister/{service_id}?crashed=exit+code+1")
    harness.consensus.make_well(harness.cases.vitals.version)
    harness.cases.activity.samples.extend(_samples())


def _samples() -> list[Sample]:
    """Return a quarter of an hour with a peak, the same each time."""
    random, found = Random(7), []
    for place in range(MAX_SAMPLES):
        peak = math.exp(-(((place - 120) / 14) ** 2))
        requests = (
            420 + 60 * math.sin(place / 25) + 380 * peak + random.uniform(-15, 15)
        )
        errors = max(0.0, 6 * peak - 1)
        p50_ms = 0.3 + 0.2 * peak + random.uniform(0, 0.05)
        p99_ms = 1.8 + 5 * peak + random.uniform(0, 0.5)
        found.append(Sample(requests, 1.5, errors, p50_ms, p99_ms))
    return found


if __name__ == "__main__":
    for name, picture in asyncio.run(pictures()).items():
        Path(sys.argv[1], name).write_bytes(picture)
