"""A terminal shows a team its part. Scripts get it only with `--permitted`."""

import json

import pytest

from tests.integration.registry.commands.invoking import doctor, piped, shown
from tests.support.api.outages import bed
from tests.support.api.tokens import TOKENS

pytestmark = pytest.mark.slow

PART = "this shows only the services that your token may discover"


@pytest.mark.parametrize("line", ["services", "services --troubled", "breakers"])
async def test_only_a_person_gets_a_part_unasked(line) -> None:
    guest = TOKENS["guest"][0]
    async with bed("ops", "guest") as at:
        for port, name in enumerate(("cafe", "secret"), 1):
            path = f"/breakers/{name}/{await at.start(name, port=port)}/force-open"
            await at.send("POST", path, {"reason": "test"})

        asked = await piped(at, f"{line} --permitted", guest)
        for text in (await shown(at, line, guest), asked.output):
            assert ("cafe" in text, PART in text, "secret" in text) == (
                True,
                True,
                False,
            )
        assert (asked.exit_code, PART in asked.stdout) == (0, False)
        as_json = await piped(at, f"{line} --permitted --output json", guest)
        assert json.loads(as_json.stdout)["partial"] is True

        refused = await piped(at, line, guest)
        assert (refused.exit_code, "cafe" in refused.stdout) == (1, False)
        assert "--permitted" in refused.stderr
        text = await shown(at, f"{line} --output json", guest)
        problem = json.loads(text[text.index("{") :])  # After the replica's log.
        assert (problem["status"], problem["hint"].split()[0]) == (403, "--permitted")
        assert PART not in await shown(at, line, TOKENS["ops"][0])


async def test_the_doctor_says_that_it_has_checked_a_part(tmp_path) -> None:
    (file := tmp_path / "token").write_text(TOKENS["guest"][0])
    async with bed("ops", "guest") as at:
        await at.crash("secret")
        text = await doctor(at, f"--token-file {file}")
        as_json = await doctor(at, f"--token-file {file} --output json --permitted")
        unasked = await doctor(at, f"--token-file {file} --output json")

    assert '"partial": true' in as_json
    assert '"count": null' in unasked
    assert "only the services that your token may discover were checked" in text
    assert "all is well" not in text
    assert "secret" not in text
