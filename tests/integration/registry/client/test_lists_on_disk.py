"""A client that restarts while no replica gives a list."""

import asyncio
import threading
from contextlib import asynccontextmanager
from functools import partial

import pytest

from registry.client import AsyncRegistry, NoInstance, Refused, Registry, Unavailable
from registry.client.calling.names import UrlName
from registry.client.watching.list_files import ListFiles
from registry.support.names.member_list import MEMBERS_HEADER
from tests.support.fakes.scripted_registry import instance, reset, scripted_registry
from tests.support.services.calling import Service, publish
from tests.support.until import until

pytestmark = pytest.mark.slow

PATHS = ("/ready", "/events", "/services", "/services/Shop", "/services/spare")


@asynccontextmanager
async def after_a_run(folder):
    """Give a replica that has gone down, and a maker of clients that knew it."""
    async with scripted_registry() as replica:
        publish(replica, "spare", Service(port=2))
        publish(replica, "Shop", Service(port=1), failover=["spare"], timeout_ms=70)
        listed = [{"service_name": "Shop", "instances": 1, "healthy": 1}]
        replica.answers["GET /services"] = (200, {"services": listed})
        options = {"token": "srt_secret", "cache_dir": folder}
        async with AsyncRegistry(replica.url, **options) as client:
            await client.calls.find(UrlName("shop", is_exact=False))
        answer_all(replica, 503)
        yield (
            replica,
            lambda kind=AsyncRegistry, **more: kind(replica.url, **options | more),
        )


def answer_all(replica, status):
    replica.answers = {f"GET {path}": (status, {"code": "no"}) for path in PATHS}


@pytest.mark.parametrize("hang_s", [0, 60])
async def test_restarted_client_has_its_lists_and_policies(tmp_path, hang_s):
    async with after_a_run(tmp_path) as (replica, new), new() as client:
        replica.delays = {f"GET {path}": hang_s for path in PATHS}
        view = await client.calls.find(UrlName("shop", is_exact=False))

        assert (view.name, view.pick().port, view.timeout_s) == ("Shop", 1, 0.07)
        assert view.standbys[0].pick().port == 2
        assert view.age_s > 0
    assert not any(b"secret" in file.read_bytes() for file in tmp_path.iterdir())


async def test_replica_replaces_a_list_from_disk_which_never_renews_itself(tmp_path):
    def ports():
        with new(Registry) as blocking:
            return [one.port for one in blocking.watch("Shop").instances]

    async with after_a_run(tmp_path) as (replica, new):
        before = {file: file.read_bytes() for file in tmp_path.iterdir()}
        assert await asyncio.to_thread(ports) == [1]
        assert {file: file.read_bytes() for file in tmp_path.iterdir()} == before
    async with after_a_run(tmp_path) as (replica, new), new() as client:
        view = await client.watch("spare")
        replica.answers, replica._streams = {}, asyncio.Queue()
        await (await replica.stream()).send(reset(), instance("spare", 3), at=1)
        await until(lambda: view.pick().port == 3 and view.age_s == 0)


async def test_lists_serve_no_other_caller(tmp_path, caplog):
    async def refused(**other):
        async with new(timeout_s=0.4, **other) as client:
            with pytest.raises(Unavailable):
                await client.watch("Shop")

    async with after_a_run(tmp_path) as (_, new):
        await asyncio.gather(refused(caller="other"), refused(token="srt_other"))
    assert caplog.text.count("for Shop: there is none for this caller and cluster") == 2


async def test_call_for_the_leader_says_that_a_list_from_disk_names_none(tmp_path):
    async with after_a_run(tmp_path) as (_, new), new() as client:
        with pytest.raises(NoInstance, match="a list from disk names no leader"):
            (await client.watch("spare")).pick(tag="leader")


async def test_lists_belong_to_the_cluster_and_not_to_the_given_urls(tmp_path):
    def new(replica):
        # With a token and without TLS, it uses no learned replica.
        return AsyncRegistry(replica.url, token="srt_secret", cache_dir=tmp_path)

    async with scripted_registry() as old, scripted_registry() as later:
        publish(old, "spare", Service(port=2))
        old.headers[MEMBERS_HEADER] = f"one {later.url}"
        async with new(old) as client:
            await client.watch("spare")
        answer_all(later, 503)
        async with new(later) as client:
            assert (await client.watch("spare")).pick().port == 2

        later.headers[MEMBERS_HEADER] = "another"
        async with AsyncRegistry(
            later.url, token="srt_secret", cache_dir=tmp_path, timeout_s=0.4
        ) as client:
            with pytest.raises(Unavailable):
                await client.services()
            with pytest.raises(Unavailable):
                await client.watch("spare")


@pytest.mark.parametrize(("status", "left"), [(401, 0), (403, 2)])
async def test_refusal_deletes_lists(tmp_path, status, left):
    async with after_a_run(tmp_path) as (replica, new), new() as client:
        answer_all(replica, status)
        with pytest.raises(Refused):
            await client.watch("spare")

    assert len(list(tmp_path.iterdir())) == left


async def test_signs_of_life_keep_a_list_fresh_until_the_token_is_refused(tmp_path):
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url, cache_dir=tmp_path, cache_max_age_s=5) as client,
    ):
        publish(replica, "shop", Service(port=1))
        view = await client.watch("shop")
        stream = await replica.stream()
        await stream.send(reset(), instance("shop", 2), at=9)
        saved = partial(tmp_path.glob, "*.list")
        await until(lambda: any(b"shop-2" in file.read_bytes() for file in saved()))
        [file] = saved()
        before = file.read_bytes()
        while file.read_bytes() == before:
            await stream.send_raw(b":\n\n")
            await asyncio.sleep(0.1)
        answer_all(replica, 401)
        stream.end()
        await until(lambda: not file.exists())

        assert view.pick().port == 2


async def test_disk_that_hangs_or_fails_delays_no_call(tmp_path, monkeypatch, caplog):
    def hang(*_, **__):
        is_over.wait(60)
        raise OSError("No space left on device")

    is_over = threading.Event()
    monkeypatch.setattr(ListFiles, "read", hang)
    monkeypatch.setattr(ListFiles, "write", hang)
    async with (
        scripted_registry() as replica,
        AsyncRegistry(replica.url, cache_dir=tmp_path) as client,
    ):
        replica.delays["GET /services/web"] = 0.15
        for name in ("shop", "web"):
            await client.watch(name)
        is_over.set()
        await until(lambda: "No space left" in caplog.text)
