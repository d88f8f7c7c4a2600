"""URLs of services lead to the chosen instance, whatever follows the name."""

from random import Random

from yarl import URL

from registry.client import AsyncRegistry, Instance
from registry.client.integrations.aiohttp import ServiceSession

BILLING = Instance(service_id="s", host="fd00::7", port=9000)


async def test_no_url_leads_to_another_host() -> None:
    random, parsed = Random(3), 0
    async with AsyncRegistry() as registry, ServiceSession(registry) as services:
        for _ in range(3_000):
            rest = "".join(random.choices("/\\?#%@:[]a0 \tä;=", k=random.randint(0, 9)))
            target = services._target(f"registry://billing/{rest}")
            assert target is not None
            assert target.name.name == "billing"
            there = target.at(BILLING)
            assert (there.host, there.port, there.user) == ("fd00::7", 9000, None)

            user = rest.translate(dict.fromkeys(map(ord, "/?#")))
            target = services._target(f"registry://{user}@billing/")
            assert target is not None
            assert target.name.name == "billing"
            try:
                there = target.at(BILLING)
            except ValueError:  # yarl refuses some user names.
                continue
            assert (there.host, there.port) == ("fd00::7", 9000)
            parsed += 1
    assert parsed > 100


async def test_names_and_paths_are_kept_as_they_are() -> None:
    async with (
        AsyncRegistry() as registry,
        ServiceSession(registry, base_url="registry://Shop/v1/") as services,
    ):
        for url, name, path in (
            ("REGISTRY://Shop:eu/a?b=c#d", "Shop:eu", "/a?b=c"),
            (URL("registry://shop/a%2Fb"), "shop", "/a%2Fb"),
            ("registry://%53hop?b=/", "Shop", "/?b=/"),
            ("orders?back=http://x/", "Shop", "/v1/orders?back=http://x/"),
        ):
            target = services._target(url)
            assert target is not None
            assert target.name.name == name
            assert target.at(BILLING).raw_path_qs == path
        assert services._target("http://shop/") is None
