"""consul-template with keys, configured as in the docs."""

import pytest

from bench.launchers.deadlines import expect_within
from tests.clients.configuration import (
    expect,
    expect_no_change,
    expect_outages_change_nothing,
    permissions_of,
    settings_of,
    slowest_change_s,
    start_with_tokens,
    write,
    write_unrelated_keys,
)
from tests.clients.running import installed
from tests.clients.site import PROMISED_S, Site

pytestmark = [pytest.mark.clients, pytest.mark.realtime]

SECTION = "consul-template"
FOLDER = "config/shop/"
# The command notes each result, so the test sees also one that lasts only a moment.
TEMPLATE = """
template {
  destination = "rendered"
  command     = ["sh", "-c", "cat rendered >> results"]
  contents    = <<END
{{ key "config/shop/colour" }} {{ keyOrDefault "config/shop/size" "absent" }}
{{- range tree "config/shop/db/" }} {{ .Key }}={{ .Value }}{{ end }}
END
}
"""
COLOUR, SIZE, DB = f"{FOLDER}colour", f"{FOLDER}size", f"{FOLDER}db/"
CYCLE = (
    ({COLOUR: "blue"}, "blue absent"),
    ({SIZE: "9"}, "blue 9"),
    ({f"{DB}host": "db1"}, "blue 9 host=db1"),
    ({f"{DB}a/user": "me"}, "blue 9 a/user=me host=db1"),
    ({f"{DB}host": None}, "blue 9 a/user=me"),
    ({SIZE: None}, "blue absent a/user=me"),
    ({DB: None}, "blue absent"),
    ({COLOUR: "red"}, "red absent"),
)


def test_consul_template_follows_its_keys(site: Site) -> None:
    program = installed("consul-template") / "consul-template"
    (token,) = start_with_tokens(site, permissions_of(SECTION))
    file, results = site.folder / "template.hcl", site.folder / "results"
    file.write_text(settings_of(site, SECTION, "hcl", token) + TEMPLATE)
    results.touch()
    running = site.run(program, f"-config={file}")

    def runs() -> list[str]:
        running.assert_running()
        return results.read_text().splitlines()

    def shown() -> str:
        return "".join(runs()[-1:])

    expect_no_change(runs, [])  # `key` waits for its key.
    write(site, {COLOUR: "red"})
    expect(shown, "red absent")
    expect_within(PROMISED_S, slowest_change_s(site, shown, CYCLE), "a change")

    write(site, {SIZE: "1", f"{DB}host": "db2"})
    expect(shown, "red 1 host=db2")
    before = runs()
    write_unrelated_keys(site, FOLDER)
    expect_no_change(runs, before)
    expect_outages_change_nothing(site, runs)

    write(site, {SIZE: None, DB: None})
    expect(shown, "red absent")
    expect_within(PROMISED_S, slowest_change_s(site, shown, CYCLE), "a change")
