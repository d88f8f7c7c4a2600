"""The console of real replicas: a change at one of them is seen at the others."""

from pathlib import Path

import pytest

from bench.launchers.browser import browsing
from bench.launchers.dev import dev
from bench.launchers.dev_ports import free_base
from bench.launchers.http import ask
from bench.launchers.sync import sync_process

pytestmark = pytest.mark.browser


async def test_a_drain_in_the_browser_reaches_the_other_replicas(
    tmp_path: Path,
) -> None:
    base = free_base()
    first, second, third = (f"http://127.0.0.1:{base + n}" for n in (0, 10, 20))
    shop = {"name": "shop", "host": "10.0.0.7", "port": 80, "service_id": "shop-7"}
    with dev(base, tmp_path / "data"):
        assert ask(first, "/register", method="POST", body=shop).status == 200
        async with browsing() as page:
            await page.open(f"{second}/#/services/shop/shop-7")
            await page.click("button", "Drain …")
            await page.until_shows("the last healthy")
            await page.press("Enter")
            await page.until_shows("is drained")

            await page.open(f"{third}/#/services/shop")
            await page.until_shows("idle: none listed")
            assert page.complaints == []


async def test_a_copy_shows_its_origin_as_text(cluster, tmp_path: Path) -> None:
    url, file = cluster["a"].url, tmp_path / "services" / "<b>db.yaml"
    file.parent.mkdir()
    file.write_text("{name: db, host: 10.0.0.7, port: 5432, service_id: db-1}")
    command = ("files", file.parent, "--name", "vms", "--url", url)
    with sync_process(*command, log=tmp_path / "log") as sync:
        sync.wait_for_log("Copy added")
        async with browsing() as page:
            await page.open(f"{url}/#/services/db")
            await page.until_shows("file <b>db.yaml")
            await page.open(f"{url}/#/services/db/db-1")
            await page.until_shows("by the sync vms")
            assert page.complaints == []
