"""`make pictures`: writes the pictures of the console that the docs show.

The console runs on sample data, so that the pictures differ only if the console does.
"""

import asyncio
import math
import sys
from pathlib import Path
from random import Random

from registry.telemetry.activity import MAX_SAMPLES, Sample
from tests.support.api.harness import Harness, running
from tests.support.machine.browser import Page, browsing

# Service -> number of instances.
SERVICES = {
    "billing": 3,
    "images": 2,
    "login": 4,
    "mail": 2,
    "search": 6,
    "shop": 5,
    "stock": 3,
}
WIDTH, HEIGHT = 1200, 820


async def pictures() -> dict[str, bytes]:
    """Return all pictures by the name of their file."""
    async with running() as harness, browsing() as page:
        await _fill(harness)
        await page.look(width=WIDTH, height=1040)
        await page.open(f"{harness.url}/#/")
        overview = await _picture(page, "Latest changes")
        await page.look(width=WIDTH, height=HEIGHT)
        await page.open(f"{harness.url}/#/services/shop")
        service = await _picture(page, "History")
        await page.open(f"{harness.url}/#/services/stock/stock-1")
        await page.click("button", "Drain …")
        drain = await _picture(page, "last healthy instance")
    return {"console.png": overview, "service.png": service, "drain.png": drain}


async def _picture(page: Page, text: str) -> bytes:
    """Return what is seen as soon as this text is there."""
    await page.until("document.getElementById('live')?.textContent == 'live'")
    await page.until(f"document.body.textContent.includes({text!r})")
    await asyncio.sleep(1.0)  # Lists and graphs have their own requests.
    return await page.screenshot()


async def _fill(harness: Harness) -> None:
    for subnet, (name, count) in enumerate(SERVICES.items(), 1):
        for number in range(1, count + 1):
            instance = {
                "name": name,
                "service_id": f"{name}-{number}",
                "host": f"10.0.{subnet}.{number}",
                "port": 9000,
                "zone": f"eu-{1 + number % 2}",
                "version": "2.1.0" if number == count else "2.0.4",
                "tags": ["http"],
            }
            assert (await harness.register(instance)).status == 200
    note = {"status": "unhealthy", "note": "no connection to the database"}
    for service_id in ("shop-2", "images-1", "images-2"):
        await harness.request("POST", f"/heartbeat/{service_id}", body=note)
    drain = {"reason": "new disk", "seconds": 3600}
    await harness.request("POST", "/instances/search-3/drain", body=drain)
    for number in (2, 3):
        await harness.request("POST", f"/instances/stock-{number}/drain", body=drain)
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
