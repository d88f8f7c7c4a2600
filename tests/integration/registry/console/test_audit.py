"""The audit, in a browser."""

import json

import pytest

from bench.launchers.browser import browsing
from registry.protocols.native.api import ENDPOINTS
from tests.support.api.crowds import serving
from tests.support.api.tokens import SHOP, TOKENS, by, gate_of

pytestmark = pytest.mark.browser

MARKUP = "<img src=x>"


async def test_an_administrator_sees_records_as_text_and_what_is_missing() -> None:
    async with (
        serving(gate=gate_of("ops", "shop")) as api,
        browsing(width=360, height=700) as page,
    ):
        await api.request("PUT", "/cluster/members/b", headers=by("ops"))
        for body in (SHOP, SHOP | {"name": MARKUP}):
            await api.request("POST", "/register", body=body, headers=by("shop"))
        url = api.url.replace("//", f"//me:{TOKENS['ops'][0]}@")
        await page.open(f"{url}/#/tokens")
        await page.click("#tokens a", "shop")
        await page.until_has("tr", "Register an instance", "service shop", "Done")
        await page.until_has("tr", f"service {MARKUP}", "Refused: ")
        await page.until_shows("Successful reads")
        await page.until("document.documentElement.scrollWidth <= innerWidth")

        await page.write("other", "input[name=who]")
        await page.until_shows("No record matches", "incomplete", "b did not answer")


async def test_every_request_has_plain_words() -> None:
    expected = {
        "DELETE /locks/{lock}": "Break a lock",
        "DELETE /locks/{lock}/{id}": "Release a lock",
        "POST /instances/{service_id}/undrain": "End a drain",
        "PUT /v1/agent/service/deregister/{service_id}": "Deregister an instance",
        "DELETE /v1/kv/{key}": "Delete a key",
        "POST /eureka/apps/{app}": "Register an instance",
        "DELETE /eureka/apps/{app}/{instance_id}/status": "Change an instance",
    }
    requests = [*ENDPOINTS, *expected]
    async with serving() as api, browsing() as page:
        await page.open(api.url)
        of_all = f"({{ actionOf }}) => {json.dumps(requests)}.map(actionOf)"
        found = await page.tell(f"import('./page/audit.js').then({of_all})")

    assert [words for words in found if "/" in words] == []
    assert found[len(ENDPOINTS) :] == list(expected.values())
