"""With --read-pods, each instance has the version, tags and weight of its pod."""

import asyncio

import msgspec
import pytest

from registry.state.catalog.limits import MAX_TAGS
from registry.sync.kubernetes.api import path_of
from registry.sync.kubernetes.pod_labels import LabelledPod
from registry.sync.kubernetes.pods import LABELS_S
from registry.sync.reconciler import Reconciler
from registry.sync.source import NOT_READ
from tests.integration.registry.sync.kubernetes.fake import (
    A,
    B,
    C,
    FakeApi,
    pod,
    service,
    slice_of,
)
from tests.support.api.lives_of_services import platform
from tests.support.until import until

PODS = path_of("pods", "shop")
APP, OWN = "app.kubernetes.io/version", "service-registry/version"
TAGS, WEIGHT = "service-registry/tags", "service-registry/weight"
OF_SERVICE = {"version": "s", "tags": "web"}


def labelled(ip, labels, annotations=None, uid=""):
    about = {"name": ip, "namespace": "shop", "uid": uid or f"uid-{ip}"}
    about |= {"labels": labels, "annotations": annotations}
    return {"kind": "PartialObjectMetadata", "metadata": about}


def member(ip, **conditions):
    return pod(ip, f"uid-{ip}", name=ip, **conditions)


def shop(*pods):
    """The pod A has the version v1."""
    members = [member(A), *(member(one["metadata"]["name"]) for one in pods)]
    first = labelled(A, {APP: "v1"})
    return FakeApi(service(OF_SERVICE), slice_of(*members), first, *pods)


def bodies(source):
    return (
        {}
        if source.error
        else {w.body["host"]: w.body for w in source.listing().wanted}
    )


async def has(source, versions):
    await until(
        lambda: {ip: b.get("version") for ip, b in bodies(source).items()} == versions
    )


async def test_pods_are_read_only_on_request():
    api = shop()
    async with api.followed() as source:
        await has(source, {A: "s"})
    assert PODS not in {request.path for request in api.requests}


@pytest.mark.parametrize(
    ("labels", "annotations", "fields", "told"),
    [
        (None, None, {}, ""),
        ({APP: ""}, {OWN: ""}, {}, ""),
        ({"version": "a"}, None, {"version": "a"}, ""),
        ({"version": "a", APP: "b"}, None, {"version": "b"}, ""),
        ({APP: "b"}, {OWN: "c"}, {"version": "c"}, ""),
        ({WEIGHT: "0"}, {TAGS: "new,web"}, {"weight": 0, "tags": ["web", "new"]}, ""),
        ({"service-registry/name": "x"}, None, {}, ""),
        ({APP: "b"}, {OWN: "1\n2"}, {"version": None}, "printable"),
        ({OWN: "b"}, {OWN: "c"}, {"version": None}, "differ"),
        ({"service-registry/verison": "b"}, None, {"version": None}, f"mean {OWN}?"),
        ({APP: "b", WEIGHT: "x"}, None, {"version": "b"}, "whole number"),
        (None, {TAGS: ",".join(map(str, range(MAX_TAGS)))}, {}, "the Service's tags"),
    ],
)
async def test_pod_overrides_the_service_and_its_mistake_harms_no_other(
    labels, annotations, fields, told
):
    async with shop(labelled(B, labels, annotations)).followed(
        reads_pods=True
    ) as source:
        await source.updated.wait()
        found, problems = bodies(source), source.listing().problems

    usual = {"version": "s", "tags": ["web"], "weight": None}
    assert {key: found[A].get(key) for key in usual} == usual | {"version": "v1"}
    assert {key: found[B].get(key) for key in usual} == usual | fields
    assert len(problems) == bool(told)
    assert all(f"shop/web: pod {B}: " in one and told in one for one in problems)


async def test_new_version_on_the_service_relabels_no_pod_but_a_new_label_does():
    api = shop(labelled(B, {}))
    async with api.followed((), reads_pods=True) as source:
        await has(source, {A: "v1", B: "s"})
        api.put(service({"version": "t"}))
        await has(source, {A: "v1", B: "t"})
        api.put(labelled(A, {APP: "v2"}))
        await has(source, {A: "v2", B: "t"})


async def test_first_list_waits_for_the_labels():
    api = shop(labelled(B, {APP: "v2"}))
    api.later_pages.clear()
    async with api.followed(reads_pods=True) as source:
        await until(lambda: not any(one.error for one in source._watches["shop"]))
        assert source.error == NOT_READ
        api.later_pages.set()
        await has(source, {A: "v1", B: "v2"})


async def test_pod_that_is_ahead_of_its_labels_waits_for_them_but_not_for_ever():
    api = shop()
    api.put(labelled(B, {APP: "v1"}, uid="a former pod of this name"))
    async with api.followed(reads_pods=True) as source:
        await has(source, {A: "v1"})
        api.put(slice_of(member(A), member(B), member(C)))
        await until(
            lambda: source.listing().keeps(f"pod shop/{B} at {B} of Service web")
        )
        assert bodies(source).keys() == {A}
        api.put(labelled(B, {APP: "v2"}))
        await has(source, {A: "v1", B: "v2"})

        now_s = asyncio.get_running_loop().time()
        source._joined["shop", "web"].expire(now_s + LABELS_S)
        await has(source, {A: "v1", B: "v2", C: None})


async def test_copy_that_outlasts_its_pod_keeps_the_version():
    api = shop()
    async with api.followed(reads_pods=True) as source:
        await has(source, {A: "v1"})
        api.send(PODS, "DELETED", labelled(A, {APP: "v1"}))
        api.put(labelled(B, {APP: "v2"}))
        api.put(slice_of(member(A), member(B)))
        await has(source, {A: "v1", B: "v2"})


async def test_without_the_right_no_copy_is_relabelled_and_no_dead_pod_stays():
    dead, new = "192.0.2.8", "192.0.2.9"
    api = shop(*(labelled(ip, {APP: "v2"}) for ip in (B, dead)))

    async def synced(at, source):
        await source.updated.wait()
        reconciler = Reconciler(source, at.target(), repr, ttl_s=60)
        await reconciler.reconcile()
        assert not source.error
        await reconciler.report(is_stopping=True)
        listed = (await at.api.get("/services/web?status=all")).json["instances"]
        return {
            one["host"]: (one.get("version") or None, one["status"]) for one in listed
        }

    async with platform() as at:
        async with api.followed(reads_pods=True) as source:
            assert len(await synced(at, source)) == 3, source.listing()
        api.answers[PODS] = 403, '{"message": "cannot list pods"}'
        api.put(slice_of(member(A), member(B, serving=False), member(new)))
        async with api.followed(reads_pods=True) as source:
            source.identity = ""  # The same API server, at another port.
            assert await synced(at, source) == {
                A: ("v1", "healthy"),
                B: (None, "unhealthy"),
                new: (None, "healthy"),
            }
            (problem,) = source.listing().problems
            assert "--read-pods" in problem
            assert "403: cannot list pods; see docs/" in problem

            api.put(labelled(new, {APP: "v3"}))
            api.answers.clear()
            await has(source, {A: "v1", B: "v2", new: "v3"})
            await until(lambda: not source.listing().problems)


async def test_only_metadata_is_asked_for_and_an_unlisted_pod_causes_no_work():
    api = shop()
    async with api.followed(reads_pods=True) as source:
        await has(source, {A: "v1"})
        source.updated.clear()
        api.put(labelled(B, {APP: "v2"}))
        await until(lambda: len(source._pods._pods) == 2)
        assert not source.updated.is_set()
    accepted = [one.headers["Accept"] for one in api.requests if one.path == PODS]
    kinds = [one.split(";")[1] for one in accepted]
    assert kinds == ["as=PartialObjectMetadataList", "as=PartialObjectMetadata"]


def test_pods_share_their_labels_and_keep_no_environment():
    applied = {"kubectl.kubernetes.io/last-applied-configuration": "PASSWORD"}
    one, other = (
        msgspec.convert(labelled(ip, {APP: "v1", "ip": ip}, applied), LabelledPod)
        for ip in (A, B)
    )
    assert one.metadata.own is other.metadata.own
    assert "PASSWORD" not in repr(one)
