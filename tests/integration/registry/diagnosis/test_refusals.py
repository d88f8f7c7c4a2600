"""Refused writes are recorded and counted."""

from tests.support.api.harness import running


async def test_refused_writes_are_shown_newest_first() -> None:
    async with running() as harness:
        await harness.register({"name": "web", "host": "10.0.0.1", "port": "x"})
        await harness.request("POST", "/heartbeat/unknown")
        await harness.request("POST", "/register", raw=b"{")
        await harness.get("/services/bad%20name")
        await harness.request("POST", "/nowhere")
        everything = (await harness.get("/refusals")).json["refusals"]
        of_web = (await harness.get("/refusals?name=web&limit=5")).json["refusals"]
        metrics = (await harness.get("/metrics")).body.decode()

    assert isinstance(everything, list)
    assert isinstance(of_web, list)
    codes = [refusal["code"] for refusal in everything]
    assert codes == ["invalid_json", "unknown_service_id", "invalid_field"]
    assert everything[1]["service_id"] == "unknown"
    (refusal,) = of_web
    assert refusal["at"].endswith("Z")
    assert refusal["peer"] == "127.0.0.1"
    assert refusal["request"] == "POST /register"
    assert (refusal["name"], refusal["host"]) == ("web", "10.0.0.1")
    assert refusal["detail"].startswith("port must be an integer")
    assert 'registry_refusals_total{code="invalid_json"} 1.0' in metrics


async def test_long_values_in_refusals_are_cut() -> None:
    async with running() as harness:
        await harness.register({"name": "x" * 9_000, "host": "a", "port": 1})
        (refusal,) = harness.cases.refusals.latest()

    assert len(refusal.name) == 300
    assert len(refusal.detail) <= 300


async def test_an_address_in_a_denied_network_has_its_own_code() -> None:
    body = {"name": "web", "host": "169.254.169.254", "port": 80, "check": {}}
    async with running() as harness:
        answer = await harness.register(body)

    assert (answer.status, answer.code) == (400, "address_denied")


async def test_problems_of_duties_are_shown_as_degraded() -> None:
    async with running() as harness:
        harness.consensus.degrade("disk_slow")
        harness.cases.problems = ("evictions_held", "disk_slow")
        answers = [await harness.get(p) for p in ("/health", "/ready", "/cluster")]

    for answer in answers:
        assert answer.json["degraded"] == ["disk_slow", "evictions_held"]
