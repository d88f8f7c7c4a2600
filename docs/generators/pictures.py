"""`make pictures`: takes pictures of `registry dev --demo`, and of `make demo`'s page.

Most of its time goes by until the canary has had enough calls for a verdict.
"""

import asyncio
import sys
from contextlib import suppress
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory

from PIL import Image

from bench.launchers.browser import Page, browsing, chromium
from bench.launchers.demo import RunningDemo, demo
from bench.launchers.http import ask
from bench.launchers.waiting import wait_until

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
        return all(one["verdict"] in ("good", "baseline") for one in versions)

    def has_lost_the_host() -> bool:
        return sum(one["lost"] for one in get("/states")["services"]) >= ON_THE_HOST

    async with browsing() as page:

        async def take(name: str, address: str, height: int, *texts: str) -> None:
            await page.resize(width=WIDTH, height=height)
            await page.open(f"{url}/#/{address}")
            found[f"{name}.png"] = await _picture(page, *texts)

        # On a busy machine, the picture says "too few calls" instead.
        with suppress(AssertionError):
            wait_until(is_judged, "a verdict", deadline_s=VERDICT_WITHIN_S)
        await take("service", "services/shop", 985, "Verdict", "p95 latency", "map")

        running.press("h", "payments is down")
        wait_until(has_lost_the_host, "the expiry of the host's leases")
        await take(
            "console",
            "",
            1235,
            "failures are on the host",
            "Called by",
            "3 of 3 replicas",
            "given up",
        )
        await take("map", "map", 620, "1 down", "wider: more calls")
        await take("machines", "machines", 430, "all lost", "failures are on the host")

        (last,) = get("/services/checkout")["instances"]
        await take("drain", f"services/checkout/{last['service_id']}", 700, "Drain …")
        await page.click("button", "Drain …")
        found["drain.png"] = await _picture(page, "last healthy instance")
    return found


async def demo_picture(url: str) -> bytes:
    """Return the top of the page that `make demo` has written."""
    async with browsing() as page:
        await page.resize(width=1180, height=664)
        await page.open(url)
        return await page.do(page.tab.screenshot())


async def _picture(page: Page, *texts: str) -> bytes:
    """Each part of a view has its own request, so name a text of each part."""
    await page.until_has("#live:text-is('live')")
    await page.until_has("body", *texts)
    await page.until("!document.querySelector('.plot:empty')")
    return await page.do(page.tab.screenshot())


def _with_palette(png: bytes) -> bytes:
    """With 256 colours, a file has less than half the size."""
    image, small = Image.open(BytesIO(png)).convert("RGB"), BytesIO()
    image = image.quantize(method=Image.Quantize.MAXCOVERAGE, kmeans=1)
    image.save(small, "PNG", optimize=True)
    return small.getvalue()


def main(target: str, report: str) -> None:
    with (
        TemporaryDirectory() as folder,
        demo(Path(folder, "demo")) as running,
        chromium(),
    ):
        found = asyncio.run(pictures(running))
        found["demo.png"] = asyncio.run(demo_picture(Path(report).resolve().as_uri()))
    for name, picture in found.items():
        Path(target, name).write_bytes(_with_palette(picture))


if __name__ == "__main__":
    main(*sys.argv[1:])
