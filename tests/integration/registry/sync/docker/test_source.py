"""Labels, addresses, and what a real engine cannot be made to do."""

import socket
import ssl
from datetime import UTC, datetime

import msgspec
import pytest

from bench.launchers.certificates import Authority
from registry.sync.docker.answers import Info, Summary
from registry.sync.docker.engine import Address
from registry.sync.docker.places import machine_of
from registry.sync.errors import UnusableSetting
from tests.integration.registry.sync.docker.fake_engine import (
    STARTED_S,
    FakeEngine,
)
from tests.support.until import until


@pytest.fixture
def engine():
    return FakeEngine()


def places(listing):
    return [f"{one.body['host']}:{one.body['port']}" for one in listing.wanted]


async def test_labels_describe_several_services(engine):
    labels = (
        ".port=80\r", ".tags=a, b,", ".metadata.app.name=x", ".zone=z", ".version=",
        ".weight=0", ".health_endpoint=/up", ".interval=1m", "service.name=foreign",
        ".db.name=db", ".db.port=90/TCP", ".db.check=TCP", '.db.tags=["a,b"]',
        ".db.metadata.port=1",
    )  # fmt: skip
    engine.add("web", "\n".join(labels), published="0.0.0.0:8080:80 0.0.0.0:9090:90")

    db, web = (await engine.listing()).wanted

    assert web.origin.startswith("container web ")
    assert web.service_id != db.service_id
    assert web.body == {
        "name": "web", "host": "10.0.0.7", "port": 8080, "tags": ["a", "b"],
        "metadata": {"app.name": "x"}, "zone": "z", "weight": 0,
        "health_endpoint": "/up", "check": {"interval_seconds": 60},
    }  # fmt: skip
    assert db.body == {
        "name": "db", "host": "10.0.0.7", "port": 9090, "tags": ["a,b"],
        "metadata": {"port": "1"}, "check": {"kind": "tcp"},
    }  # fmt: skip


@pytest.mark.parametrize(
    ("container", "told"),
    [
        ({"labels": ".prot=80"}, "did you mean service-registry.port?"),
        ({"labels": "service_registry.port=80"}, "must begin with"),
        ({"labels": "service-registry/port=80"}, "must begin with"),
        ({"labels": ".check.interval=5"}, "did you mean service-registry.interval?"),
        ({"labels": ".interval=5"}, "add service-registry.check=tcp"),
        ({"labels": ".Name=other"}, "two spellings"),
        ({"labels": ".port=8080:80"}, "one port inside the container"),
        ({"labels": ".port=8080"}, "it publishes 80/tcp"),
        ({"labels": ".host=0.0.0.0"}, "that callers can reach"),
        ({"labels": ".host=fd00::1"}, "only for IPv4"),
        ({"labels": ".network=back"}, "its networks: shop_back"),
        ({"published": ""}, "it publishes no port"),
        ({"published": "0.0.0.0:1:80 0.0.0.0:2:90"}, "name one in"),
        ({"published": "127.0.0.1:1:80"}, "only on 127.0.0.1"),
    ],
)
async def test_a_mistake_is_named_and_harms_no_other_container(engine, container, told):
    engine.add("wrong", **container)
    engine.add("right")

    listing = await engine.listing()

    assert [one.body["name"] for one in listing.wanted] == ["right"]
    (problem,) = listing.problems
    assert problem.startswith("container wrong")
    assert told in problem


@pytest.mark.parametrize(
    ("container", "options", "place"),
    [
        ({"published": ":::1:80 0.0.0.0:2:80"}, {}, "10.0.0.7:2"),
        ({"published": "0.0.0.0:1:80 :::2:80"}, {"host": "fd00::1"}, "fd00::1:2"),
        ({"published": "127.0.0.1:1:80 10.1.1.1:2:80"}, {"host": ""}, "10.1.1.1:2"),
        ({"published": "127.0.0.1:1:80"}, {"host": "localhost"}, "127.0.0.1:1"),
        ({"labels": ".host=shop.example"}, {"host": ""}, "shop.example:8080"),
        ({}, {"host": "", "network": "shop_back"}, "172.18.0.2:80"),
        ({"mode": "host", "published": ""}, {"network": "shop_back"}, "10.0.0.7:80"),
        ({"mode": "container:vpn", "published": ""}, {}, "10.0.0.7:7"),
    ],
)
async def test_the_listed_address(engine, container, options, place):
    engine.add("vpn", ".name=", published="0.0.0.0:7:80")
    engine.add("web", **container)

    assert places(await engine.listing(**options)) == [place]


@pytest.mark.parametrize(
    ("is_here", "own", "host"),
    [
        (True, ["127.0.0.1", "10.0.0.7"], "10.0.0.7"),
        (False, ["10.0.0.7"], ""),
        (True, ["127.0.0.1"], ""),
        (True, ["172.18.0.1"], ""),
        (True, ["172.18.0.2"], ""),
        (True, [], ""),
    ],
)
def test_the_machines_address_is_not_guessed(is_here, own, host):
    info = Info(socket.gethostname() if is_here else "other", datetime.now(UTC))
    networks = {"Networks": {"n": {"IPAddress": "172.18.0.2", "Gateway": "172.18.0.1"}}}
    summary = {"Id": "x", "Labels": {}, "NetworkSettings": networks}

    running = [msgspec.convert(summary, Summary)]

    assert machine_of(info, running, own, lambda _: True).host == host
    assert machine_of(info, running, own, lambda _: False).host == ""


async def test_a_mistyped_network_ends_no_copy(engine):
    engine.add("web")
    (listed,) = (await engine.listing()).wanted

    assert (await engine.listing(network="brigde")).keeps(listed.origin)


async def test_the_password_in_a_wrong_label_is_not_repeated(engine):
    engine.add("web", ".check=http://user:secret@web/up")

    (problem,) = (await engine.listing()).problems

    assert "secret" not in problem


async def test_copies_stay_while_their_state_or_address_is_unknown(engine):
    for name in ("a", "b", "c"):
        engine.add(name)
    origins = [one.origin for one in (await engine.listing()).wanted]
    engine.broken["/containers/b/json"] = (404, "the proxy has no route")
    engine.broken["/containers/c/json"] = (404, "No such container: c")

    listing = await engine.listing(host="")

    assert list(map(listing.keeps, origins)) == [True, True, False]
    assert "no route" in listing.problems[0]
    assert "--host" in listing.problems[1]


async def test_one_offs_and_restarting_containers_are_not_listed(engine):
    engine.add("run", "com.docker.compose.oneoff=True")
    engine.add("up", "com.docker.compose.oneoff=False")
    engine.add("crashing", published="")["State"]["Status"] = "restarting"

    listing = await engine.listing()

    assert [one.body["name"] for one in listing.wanted] == ["up"]
    assert not listing.problems


@pytest.mark.parametrize(
    ("config", "signal", "sent_s", "now_s", "is_listed"),
    [
        ({"StopSignal": "SIGQUIT"}, 3, 5, 10, False),
        ({}, 3, 5, 10, True),
        ({}, 15, -1, 10, True),
        ({}, 15, 5, 300, True),
        ({"StopTimeout": 600}, 15, 5, 300, False),
    ],
    ids=["stop signal", "other signal", "restarted", "survived", "long stop"],
)
async def test_which_signal_is_a_stop(engine, config, signal, sent_s, now_s, is_listed):
    engine.add("web")["Config"].update(config)
    engine.killed("web", signal, STARTED_S + sent_s)
    engine.now_s = STARTED_S + now_s

    assert bool((await engine.listing()).wanted) == is_listed


@pytest.mark.parametrize(
    ("events", "status", "crash"),
    [
        ("die:0", "exited", ""),
        ("kill:1 die:3", "restarting", "exit code 3"),
        ("oom die:137", "removing", "exit code 137, out of memory"),
        ("kill:9 die:137", "exited", "docker kill"),
        ("kill:9 die:137", "removing", ""),
        ("kill:15 kill:9 die:137", "exited", ""),
        ("kill:3 die:131 stop", "exited", ""),
        ("kill:2 die:130", "exited", ""),
        ("kill:15 die:143 stop start die:3", "exited", "exit code 3"),
        ("die:3 start kill:15", "running", ""),
    ],
)
async def test_which_end_is_a_crash(engine, events, status, crash):
    web = engine.add("web")
    (listed,) = (await engine.listing()).wanted
    web["State"]["Status"] = status
    for at_s, event in enumerate(events.split(), STARTED_S + 1):
        action, _, number = event.partition(":")
        engine.happened("web", action, at_s, signal=number, exitCode=number)

    listing = await engine.listing()

    assert not listing.wanted
    assert listing.crash_of(listed.origin) == crash


@pytest.mark.parametrize(
    ("path", "answer", "told"),
    [
        ("/_ping", (200, "<html>"), "another program"),
        ("/events", (403, "Forbidden"), "GET /events got 403"),
        ("/containers/json", (200, "null"), "cannot be read"),
        ("/containers/json", (200, '[{"id": "web"}]'), "cannot be read"),
        ("/info", (200, "{}"), "cannot be read"),
    ],
)
async def test_a_wrong_answer_is_no_empty_list(engine, path, answer, told):
    engine.add("web")
    engine.broken[path] = answer
    async with engine.followed(retry_s=0.01) as source:
        assert told in source.error
        engine.broken.clear()
        await until(lambda: not source.error)
        assert source.listing().wanted


async def test_the_next_list_repairs_lost_events(engine):
    engine.add("old")
    async with engine.followed(round_s=0.01) as source:
        engine.containers.clear()
        engine.add("new", published="0.0.0.0:1:80")
        await until(lambda: places(source.listing()) == ["10.0.0.7:1"])


async def test_the_name_is_stable_and_differs_between_machines(engine):
    names = []
    for change in ({}, {}, {"ID": "two"}, {"Name": "clone"}):
        engine.info |= change
        async with engine.followed() as source:
            names.append(source.name)
    async with engine.followed(name="mine") as named:
        assert (named.name, named.identity) == ("mine", source.identity)

    assert names[0] == names[1]
    assert len(set(names)) == 3


async def test_tls_follows_dockers_variables(engine, tmp_path):
    authority = Authority(tmp_path)
    server, client = authority.issue("s", dns=("localhost",)), authority.issue("c")
    tls = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH, cafile=authority.ca_file)
    tls.load_cert_chain(server.cert_file, server.key_file)
    tls.verify_mode = ssl.CERT_REQUIRED
    engine.settings = {"DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": str(tmp_path)}
    authority.ca_file.rename(tmp_path / "ca.pem")
    client.cert_file.rename(tmp_path / "cert.pem")
    client.key_file.rename(tmp_path / "key.pem")
    async with engine.followed(tls) as source:
        assert not source.error

    Authority(tmp_path, "other").ca_file.rename(tmp_path / "ca.pem")
    async with engine.followed(tls) as source:
        assert "certificate verify failed" in source.error


@pytest.mark.parametrize(
    ("settings", "told"),
    [
        ({"DOCKER_HOST": "ssh://me@there"}, "must be unix"),
        ({"DOCKER_HOST": "/some/docker.sock"}, "must be unix"),
        ({"DOCKER_HOST": "tcp://there:port"}, "must be unix"),
        ({"DOCKER_CONTEXT": "remote"}, "set DOCKER_HOST"),
        ({"DOCKER_HOST": "there:2376", "DOCKER_TLS_VERIFY": "1"}, "cannot use ca.pem"),
    ],
)
def test_unusable_variables_are_refused(settings, told, tmp_path):
    with pytest.raises(UnusableSetting, match=told):
        Address.of(settings | {"DOCKER_CERT_PATH": str(tmp_path)})
