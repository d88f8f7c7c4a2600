"""`make pictures`: takes the pictures of the console from `registry dev --demo`.

Most of its time goes by until the canary has had enough calls for a verdict.
"""

import asyncio
import sys
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from PIL import Image

from tests.support.dev.demo import RunningDemo, demo
from tests.support.machine.browser import Page, browsing
from tests.support.processes.http import ask
from tests.support.processes.waiting import wait_until

WIDTH = 1200
# The instances that the key h kills.
ON_THE_HOST = 4
VERDICT_WITHIN_S = 80.0
# These requests must not appear among the callers.
AS_MONITOR = {"X-Registry-Caller": "-"}


async def pictures(running: RunningDemo) -> dict[str, bytes]:
    """Return all pictures by the name of their file."""
    url, found = f"http://127.0.0.1:{running.base}", {}

    def get(path: str) -> dict:
        return ask(url, path, headers=AS_MONITOR).json

    def is_judged() -> bool:
        versions = get("/services/shop/traffic")["versions"]
        return all(one["verdict"] == "good" for one in versions)

    def has_lost_the_host() -> bool:
        return sum(one["lost"] for one in get("/states")["services"]) >= ON_THE_HOST

    async with browsing() as page:

        async def take(name: str, address: str, text: str, height: int) -> None:
            await page.look(width=WIDTH, height=height)
            await page.open(f"{url}/#/{address}")
            found[f"{name}.png"] = await _picture(page, text)

        await page.call("Emulation.setScrollbarsHidden", hidden=True)
        # On a busy machine, the picture says "too few calls" instead.
        with suppress(AssertionError):
            wait_until(is_judged, "a verdict", deadline_s=VERDICT_WITHIN_S)
        await take("service", "services/shop", "What it calls", 1335)

        running.press("h", "payments is down")
        wait_until(has_lost_the_host, "the expiry of the host's leases")
        await take("console", "", "failures are on the host", 1335)
        await take("map", "map", "payments", 370)
        await take("machines", "machines", "lost", 430)

        (last,) = get("/services/checkout")["instances"]
        await take("drain", f"services/checkout/{last['service_id']}", "Drain …", 700)
        await page.click("button", "Drain …")
        found["drain.png"] = await _picture(page, "last healthy instance")
    return found


async def _picture(page: Page, text: str) -> bytes:
    """Return what is seen as soon as this text is there."""
    await page.until("document.getElementById('live')?.textContent == 'live'")
    await page.until(f"document.body.textContent.includes({text!r})")
    await asyncio.sleep(1.5)  # Lists and graphs have their own requests.
    return await page.screenshot()


def _with_palette(png: bytes) -> bytes:
    """With 256 colours, a file has less than half the size."""
    image, small = Image.open(BytesIO(png)).convert("RGB"), BytesIO()
    image = image.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=1)
    image.save(small, "PNG", optimize=True)
    return small.getvalue()


def main(target: str) -> None:
    with TemporaryDirectory() as folder, demo(Path(folder, "demo")) as running:
        found = asyncio.run(pictures(running))
    for name, picture in found.items():
        Path(target, name).write_bytes(_with_palette(picture))


if __name__ == "__main__":
    main(sys.argv[1])
