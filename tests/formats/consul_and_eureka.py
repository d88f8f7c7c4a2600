"""What Consul's and Eureka's clients write into a sample of data directories.

Each function fills one service. The sample calls it twice, for a service in the
snapshot and for one in the log. A replica counts leases and TTLs from its own start,
and they last 30 days, so none ends during a test.
"""

from typing import Any

from bench.launchers.waiting import wait_until
from tests.formats.asking import FIRST, MONTH_S, SECOND, call, send, write

MONTH = f"{MONTH_S}s"
# The path at which the checked server answers with a warning.
BUSY = "/busy"
# Replicas that open a sample refuse every probe. It takes 1000 refusals to change a
# status, and a failed probe of a healthy instance is not stored before that.
RARELY = {"Interval": "24h", "Timeout": "30s", "FailuresBeforeCritical": 1000}


def fill_consul(urls: list[str], name: str, checked_port: int) -> None:
    """Register instances with every annotation and every kind of result."""
    a, b, c = urls

    def register(
        suffix: str, host: str, client: str = FIRST, /, **fields: object
    ) -> None:
        body = {"ID": f"{name}-{suffix}", "Name": name, "Address": host, "Port": 80}
        write(a, "PUT /v1/agent/service/register", client, **body | fields)

    def ttl(check: str, **fields: object) -> dict[str, object]:
        return {"CheckID": f"{name}-{check}", "TTL": MONTH} | fields

    register(
        "full",
        "10.0.3.1",
        Tags=["blue", "eu"],
        Meta={"text": "grün", "zone": "eu-1a", "version": "2.1.0"},
        Weights={"Passing": 5, "Warning": 2},
        TaggedAddresses={"wan": {"Address": "192.0.2.1", "Port": 8080}},
        EnableTagOverride=True,
        Checks=[
            ttl("alive", Name="Alive", DeregisterCriticalServiceAfter=MONTH),
            ttl("disk", Notes="ask the storage team"),
        ],
    )
    write(b, f"PUT /v1/agent/check/pass/{name}-alive?note=fine")
    write(c, f"PUT /v1/agent/check/warn/{name}-disk?note=nearly+full")

    silent = ttl("silent", TTL="1s", Status="passing")
    register("failing", "10.0.3.2", Checks=[ttl("db"), ttl("waiting"), silent])
    write(b, f"PUT /v1/agent/check/fail/{name}-db?note=no+database")

    register("resting", "[FD00:0::C]", Check={"TTL": MONTH, "Status": "passing"})
    maintenance = f"PUT /v1/agent/service/maintenance/{name}"
    write(b, f"{maintenance}-resting?enable=true&reason=new+disk")
    write(c, f"{maintenance}-full?enable=true")
    write(a, f"{maintenance}-full?enable=false")

    # With checks, both clients keep their registration; without, the second replaces
    # the first.
    for client in (FIRST, SECOND):
        check = {"TTL": MONTH, "Status": "passing"}
        register("shared", client, client, Check=check)
        register("moved", client, client, Port=81)

    server = f"127.0.0.1:{checked_port}"
    request = {"Method": "POST", "Header": {"X-Depth": ["all"]}, "Body": "deep"}
    probes: list[dict[str, Any]] = [
        {"CheckID": f"{name}-http", "HTTP": f"http://{server}{BUSY}"} | request,
        {"CheckID": f"{name}-tcp", "TCP": server},
    ]
    # Only a client on a replica's machine may have a POST sent to that machine.
    probed = {"ID": f"{name}-probed", "Name": name, "Address": "127.0.0.1", "Port": 80}
    checks = [probe | RARELY for probe in probes]
    send(a, "PUT /v1/agent/service/register", **probed, Checks=checks)

    on_node = f"{name}/node"  # Our own API does not allow this id.
    write(
        b,
        "PUT /v1/catalog/register",
        Node=f"{name}-rack",
        Address="10.0.3.3",
        NodeMeta={"rack": "7"},
        Service={"ID": on_node, "Service": name, "Address": "DB.Example", "Port": 80},
        Check={
            "CheckID": f"{name}-told",
            "ServiceID": on_node,
            "Status": "warning",
            "Output": "slow",
        },
    )

    def has_results() -> bool:
        checks = call(a, f"GET /v1/health/checks/{name}").body
        return b"no report for 1 s" in checks and b"not probed yet" not in checks

    wait_until(has_results, "an expired check and a probe")


def fill_eureka(urls: list[str], name: str) -> None:
    """Register instances with every field, an override and a status of their own."""
    a, b, c = urls
    app = f"/eureka/apps/{name.upper()}"

    def register(instance_id: str, host: str, **fields: object) -> None:
        instance = {
            "instanceId": instance_id,
            "app": name,
            "hostName": host,
            "port": 80,
            "dataCenterInfo": {"name": "MyOwn"},
            "leaseInfo": {"durationInSecs": MONTH_S, "renewalIntervalInSecs": 20},
        }
        write(a, f"POST {app}", instance=instance | fields)

    register(
        "full",
        "Cart.Example",
        ipAddr="10.0.4.1",
        securePort={"$": 8443, "@enabled": "true"},
        vipAddress=f"{name},{name}-alias",
        secureVipAddress=f"{name}-secure",
        homePageUrl="http://cart.example/",
        statusPageUrl="http://cart.example/info",
        healthCheckUrl="http://cart.example/health",
        secureHealthCheckUrl="https://cart.example:8443/health",
        appGroupName="SALES",
        asgName="cart-v7",
        countryId=49,
        dataCenterInfo={"name": "Amazon", "metadata": {"availability-zone": "eu-1a"}},
        metadata={"text": "grün", "weight": "3"},
        lastDirtyTimestamp="1700000000000",
    )
    write(b, f"PUT {app}/full/metadata?added=later")
    write(c, f"PUT {app}/full")

    register("resting", "FD00:0::E")
    write(b, f"PUT {app}/resting/status?value=OUT_OF_SERVICE")

    # This id needs a digest, and only the secure port is enabled.
    register(
        "down@home",
        "10.0.4.2",
        status="DOWN",
        port={"$": 80, "@enabled": "false"},
        securePort={"$": 443, "@enabled": "true"},
    )
    listed = f"GET /services/{name}?status=unhealthy"
    wait_until(lambda: bool(call(a, listed)["instances"]), "the client's own status")


def reads(consul: str, eureka: str) -> tuple[str, ...]:
    """Return the paths that show two such services; see ``data_directories.answer``."""
    return (
        f"/services/{consul}?status=all",
        f"/services/{consul}/history",
        f"/v1/health/service/{consul}",
        f"/v1/catalog/node/{consul}-rack",
        f"/v1/agent/service/{consul}-shared from {FIRST}",
        f"/v1/agent/service/{consul}-shared from {SECOND}",
        f"/services/{eureka}?status=all",
        f"/instances/{eureka}~resting",
        f"/eureka/apps/{eureka}",
        f"/eureka/svips/{eureka}-secure",
    )
