"""`registry apply` and `registry dump` against a server."""

import json
import random
import signal
import tracemalloc
from fnmatch import fnmatchcase

import pytest

from bench.launchers.http import ask
from registry.commands.asking.keys import MAX_OPERATIONS
from registry.commands.change.settings import cluster
from registry.commands.failures import Unavailable
from registry.protocols.consul.frontend import ConsulFrontend
from registry.state.catalog.policies.policy_history import MAX_UNDONE
from tests.support.api.in_thread import in_thread
from tests.support.command_line import run

SHOP = """\
services:
  shop:
    expect: 3
    policy: {retry: {attempts: 3}}
keys:
  config/shop/timeout: 5s
"""
POLICY = "/services/shop/policy"


class Site:
    def __init__(self, harness, do, folder):
        self.harness, self.url, self.folder = harness, harness.url, folder
        for number, version in enumerate(("v1", "v1", "v2"), 1):
            do(harness.add("shop", number, version=version, zone="a"))

    def run(self, line, code=0):
        done = run(self.url, *line.split())
        assert done.exit_code == code, (done.output, done.exception)
        assert isinstance(done.exception, SystemExit | None)
        return done

    def apply(self, text, options="", code=0):
        text = text if isinstance(text, str) else json.dumps(text)
        (self.folder / "all.yaml").write_text(text)
        return self.run(f"apply {self.folder} {options}", code)

    def put(self, path, body):
        answer = ask(self.url, path, method="PUT", body=body)
        assert answer.status == 200
        return answer

    def lock(self, key, value=7):
        session = self.put("/v1/session/create", {})["ID"]
        self.put(f"/v1/kv/{key}?acquire={session}", value)

    @property
    def index(self):
        return self.harness.context.catalog.index

    @property
    def state(self):
        """All settings, by kind and name. A policy is its number of attempts."""
        context = self.harness.context
        keys, catalog = context.keys.store.pairs, context.catalog
        return {
            **{("key", name): one.value.decode() for name, one in keys.items()},
            **{
                ("expect", name): one.instances
                for name, one in catalog.expectations.by_operator.items()
            },
            **{
                ("policy", name): one.policy.retry.attempts
                for name, one in catalog.policies.entries.items()
            },
        }

    @property
    def release(self):
        policies = self.harness.context.catalog.policies
        return policies.release("shop"), policies.in_force("shop").routes[-1]


@pytest.fixture
def site(tmp_path):
    with in_thread(protocols=[ConsulFrontend]) as (harness, do):
        yield Site(harness, do, tmp_path)


@pytest.fixture
def before_step(monkeypatch):
    """Maps the number of a write to what happens just before it."""
    events, steps, write = {}, [], cluster.write

    def disturbed(urls, step):
        steps.append(step)
        events.get(len(steps), lambda: None)()
        write(urls, step)

    monkeypatch.setattr(cluster, "write", disturbed)
    return events


def with_route(route, **policy):
    return {"services": {"shop": {"policy": {"routes": [route], **policy}}}}


def test_only_what_differs_is_shown_and_written(site):
    index = site.index
    planned = site.apply(SHOP, "--dry-run")
    site.apply(SHOP, "--check", 1)
    assert site.index == index

    done = site.apply(SHOP)

    assert done.stdout.splitlines() == [
        "+ key config/shop/timeout",
        "+ expect shop",
        "    3",
        "+ policy shop",
        "    The field retry.attempts is 3; before, it was 2.",
        "3 changes made",
    ]
    assert planned.stdout.splitlines()[:-1] == done.stdout.splitlines()[:-1]
    assert (
        site.apply(SHOP).output
        == site.apply(SHOP, "--check").output
        == "nothing to change\n"
    )
    assert site.index == index + 4  # One more records the applied route.


@pytest.mark.parametrize("output", ["table", "json"])
def test_values_appear_only_on_request_and_flags_stay(site, output):
    site.put("/v1/kv/db?flags=7", "old-secret")
    text = 'keys: {db: "new-secret\\e[2J"}'

    shown = site.apply(text, f"--dry-run --show-values --output {output}").output

    assert "old-secret" in shown
    assert "+new-secret\\" in shown
    assert "secret" not in site.apply(text, f"--output {output}").output
    assert ask(site.url, "/v1/kv/db").json[0]["Flags"] == 7


@pytest.mark.parametrize("end", ["v2 20", "--abort --unlist", "--promote"])
def test_a_release_is_left_alone(site, end):
    pinned = with_route({"subset": {"version": "v1", "zone": "a"}})
    site.apply(pinned)
    site.run("canary shop v2 10")
    site.run(f"canary shop {end}")
    release = site.release

    assert "release of v2" in site.apply(pinned, "--check").stderr
    dumped = site.run("dump").stdout
    assert ("zone: a" in dumped, "version" in dumped) == (True, False)
    assert site.apply(dumped, "--prune *").output == "nothing to change\n"

    moved = with_route({"subset": {"zone": "b"}}, retry={"attempts": 5})
    assert "! shop: the route" in site.apply(moved, code=1).stdout
    assert (site.release, site.state) == (release, {("policy", "shop"): 5})
    site.apply("services: {}", "--prune *", 1)
    assert (site.release, site.state) == (release, {("policy", "shop"): 2})


def with_shares(**pcts):
    shares = [
        {"subset": {} if version == "any" else {"version": version}, "pct": pct}
        for version, pct in pcts.items()
    ]
    return with_route({"split": shares})


@pytest.fixture(params=[13, 14])
def each_schema(site, request):
    site.harness.cases.machine.agreed(request.param)


@pytest.mark.slow
@pytest.mark.usefixtures("each_schema")
@pytest.mark.parametrize("steps", [1, MAX_UNDONE + 1])
@pytest.mark.parametrize("end", ["v2 50", "--abort", "--promote"])
def test_new_shares_are_not_passed_over_for_a_release(site, end, steps):
    site.apply(with_shares(v1=100))
    for step in range(steps):
        site.run(f"canary shop v2 {10 + step}")
    site.run(f"canary shop {end}")
    site.run("register shop 127.0.0.1 80 --version v3")
    release = site.release

    site.apply(with_shares(v1=100))
    for pcts in ({"v1": 90, "v2": 10}, {"v3": 100}, {"v1": 95, "v3": 5}):
        file = with_shares(**pcts)
        site.apply(file, "--check", 1)
        assert "`registry policy shop set`" in site.apply(file, code=1).stderr

    assert site.release == release
    site.put(POLICY, file["services"]["shop"]["policy"])
    site.apply(file, "--check")


@pytest.mark.slow
@pytest.mark.parametrize("last", [{}, {"any": 0}])
def test_before_finalize_a_file_that_agreed_stays_valid_through_releases(site, last):
    site.harness.cases.machine.agreed(13)
    first, promoted = with_shares(v1=99, v2=1, **last), with_shares(v2=100)
    site.apply(first)
    site.run("canary shop v2 10")
    site.apply(promoted, code=1)
    site.run("register shop 127.0.0.1 80 --version v3")

    for step in ("--promote", "v3 5", "--promote"):
        site.run(f"canary shop {step}")
        site.apply(first, "--check")
        site.apply(promoted, "--check")


@pytest.mark.slow
@pytest.mark.usefixtures("each_schema")
@pytest.mark.parametrize("end", ["--promote", "--abort"])
@pytest.mark.parametrize("pcts", [{"v1": 100}, {"v1": 80, "v2": 20}])
def test_an_unchanged_file_outlasts_the_history(site, pcts, end):
    site.apply(file := with_shares(**pcts))

    for port, version in enumerate(("v3", "v4", "v5", "v6"), 80):
        site.run(f"register shop 127.0.0.1 {port} --version {version}")
        for step in (5, 25, 50, end):
            site.run(f"canary shop {version} {step}")
            site.apply(file)
        site.apply(with_shares(v1=95, v3=5), code=1)


def test_a_file_with_replaced_shares_is_told_that_they_are_not_in_force(site):
    site.apply(with_shares(v1=100))
    site.run("canary shop v2 --promote")

    said = site.apply(with_shares(v1=100)).stderr
    assert ("not in force" in said, "cannot tell" in said) == (True, False)
    assert "not in force" not in site.apply(with_shares(v2=100)).stderr


@pytest.mark.parametrize(
    "between", [with_shares(v2=100), {"services": {"shop": {"policy": {}}}}]
)
def test_a_file_cannot_go_back_to_shares_that_a_release_replaced(site, between):
    site.apply(first := with_shares(v1=100))
    site.run("canary shop v2 --promote")
    site.apply(between, "--dry-run")
    site.apply(first)

    assert site.apply(between).stdout == "nothing to change\n"

    site.apply(first, "--check", 1)
    for _ in range(2):
        assert "`registry policy shop set`" in site.apply(first, code=1).stderr
    site.apply(between)


@pytest.mark.slow
def test_only_the_applied_shares_pass_after_many_releases(site):
    site.apply(with_shares(v1=100))
    site.run("canary shop v2 --promote")
    site.apply(followed := with_shares(v2=100))
    for port, version in enumerate(("v3", "v4", "v5", "v6", "v7"), 80):
        site.run(f"register shop 127.0.0.1 {port} --version {version}")
        for step in (5, 25, 50, "--promote"):
            site.run(f"canary shop {version} {step}")

    site.apply(with_shares(v1=50, v3=50), code=1)
    site.apply(followed)


def test_an_unchanged_file_passes_although_the_policy_was_removed_in_between(site):
    site.apply(file := with_shares(v1=100))
    site.run("policy shop reset")
    site.run("canary shop v2 10")

    site.apply(file, "--check")


def test_shares_that_were_pruned_count_as_new(site):
    site.apply(file := with_shares(v1=100))
    site.apply("services: {}", "--prune *")
    site.run("canary shop v2 10")

    site.apply(file, code=1)


def test_without_an_applied_route_it_says_that_it_cannot_tell(site):
    site.harness.cases.machine.agreed(13)
    site.apply(file := with_shares(v1=100))
    site.run("canary shop v2 10")
    assert "cannot tell" in site.apply(file).stderr
    assert "cannot tell" in site.apply(with_shares(v2=100), code=1).stderr

    site.harness.cases.machine.agreed(14)

    assert "cannot tell" in site.apply(file).stderr
    assert "cannot tell" not in site.apply(file).stderr


def test_a_route_is_not_recorded_if_the_policy_has_changed_since(site, monkeypatch):
    record = cluster.record_applied

    def overtaken(*arguments):
        site.put(POLICY, {"retry": {"attempts": 9}})
        record(*arguments)

    monkeypatch.setattr(cluster, "record_applied", overtaken)

    assert "all changes were made" in site.apply(SHOP, code=1).stderr
    assert "applied" not in ask(site.url, "/policies")["policies"][0]


def test_a_run_that_loses_a_race_names_the_changes_that_stay(site, before_step):
    site.apply(SHOP)
    before_step[6] = lambda: site.put("/v1/kv/config/new", 1)

    said = site.apply("keys: {}", "--prune * --prune /* --output json", 1).stderr

    assert "these changes stay: remove expect shop" in json.loads(said)["hint"]
    assert {kind for kind, _ in site.state} == {"key"}


@pytest.mark.slow
@pytest.mark.parametrize("last_value", ["x", "changed"])
def test_an_overtaken_prune_leaves_the_keys_of_the_winner(
    site, before_step, last_value
):
    theirs = {f"a/{number:03}": "x" for number in range(MAX_OPERATIONS + 1)}
    site.put("/v1/kv/a/000?flags=7", 1)
    site.apply({"keys": theirs | {"a/mine": "x"}})
    theirs[max(theirs)] = last_value
    before_step[3] = lambda: site.apply({"keys": theirs}, "--prune a/*")

    done = site.apply("keys: {a/mine: x}", "--prune a/* --output json", 1)

    assert site.state == {("key", name): value for name, value in theirs.items()}
    assert site.harness.context.keys.store.pairs["a/000"].flags == 7
    assert not any(one["done"] for one in json.loads(done.stdout)["changes"])
    assert "put back" in json.loads(done.stderr)["hint"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "disturb",
    [
        lambda site: site.put("/v1/kv/config/new", 1),
        lambda site: site.lock("config/shop/timeout"),
        lambda site: site.put("/services/shop/expectation", {"instances": 9}),
        lambda site: site.put("/services/pay/policy", {"retry": {"attempts": 9}}),
    ],
)
def test_every_kind_of_setting_is_read_back(site, before_step, disturb):
    before_step[3] = lambda: disturb(site)

    done = site.apply(SHOP, "--prune * --prune config/* --output json", 1)

    assert json.loads(done.stderr)["code"] in ("differs", "blocked")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("team/.git", b"gitdir: elsewhere"),
        ("all/team/a.yaml.bak", b"keys: {}"),
        ("team.yaml", "".encode("utf-8-sig")),
        ("team.json", "\r\n".encode("utf-16")),
        ("team.yaml", b"# generated\n---\n"),
        ("team.yaml", b"keys:\n"),
        ("team.json", b"null"),
        ("team.json", b"{}"),
        ("team.toml", b"# generated"),
        ("team.hcl", b"// generated"),
    ],
)
def test_an_empty_part_of_a_folder_removes_nothing(site, name, content):
    (site.folder / name).parent.mkdir(parents=True, exist_ok=True)
    (site.folder / name).write_bytes(content)
    site.apply(SHOP, "--prune * --prune /*")

    for line in ("expect: 3", "policy: {retry: {attempts: 3}}", "config/"):
        less = SHOP.replace(line, "#")
        assert "no settings in" in site.apply(less, "--prune * --prune /*", 2).stderr

    assert len(site.state) == 3


@pytest.mark.slow
@pytest.mark.parametrize("placeholder", [".gitkeep", ".keep", ".gitignore"])
def test_a_placeholder_says_that_a_folder_is_meant_to_be_empty(site, placeholder):
    site.apply(SHOP)
    (site.folder / "team").mkdir()
    assert "no settings in" in site.apply("keys: {}", "--prune /*", 2).stderr

    (site.folder / "team" / placeholder).touch()
    site.apply("keys: {}", "--prune * --prune /*")

    assert site.state == {}


def test_a_folder_of_other_files_and_an_empty_section_allow_pruning(site):
    site.apply(SHOP)
    (site.folder / "docs/more").mkdir(parents=True)
    (site.folder / "docs/more/README.md").touch()

    site.apply("keys: {}", "--prune * --prune /*")

    assert site.state == {}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "text"), [("apply", "keys: {}"), ("keys import", "[]")]
)
def test_a_small_file_needs_little_memory(site, command, text):
    (file := site.folder / "small").write_text(text)
    site.run(f"{command} {file}")  # Imports the command.
    tracemalloc.start()
    try:
        site.run(f"{command} {file}")
        assert tracemalloc.get_traced_memory()[1] < 4 << 20
    finally:
        tracemalloc.stop()


def test_a_rollback_just_before_the_write_stays(site, before_step):
    site.run("canary shop v2 10")
    abort = "/services/shop/canary/abort"
    before_step[3] = lambda: ask(site.url, abort, method="POST", body={})

    site.apply(SHOP)

    assert (site.release[0].phase, site.state["policy", "shop"]) == ("rolled_back", 3)
    site.apply("services: {}", "--prune *")
    assert site.release[0].phase == "rolled_back"
    assert site.run("dump").stdout == "services: {}\n"


def test_a_route_to_a_version_that_is_gone_is_not_set(site):
    done = site.apply(with_route({"subset": {"version": "v0"}}), code=1)

    assert "would find no instance" in done.stdout
    assert site.state == {}


def test_a_stale_version_does_not_send_all_calls_to_the_failover(site):
    site.put("/v1/agent/service/register", {"Name": "spare", "Port": 1})
    stale = with_route({"subset": {"version": "v0"}}, failover=["spare"])

    assert "would fail over to spare" in site.apply(stale, code=1).stdout
    assert site.state == {}

    # During a failover, the policy may change, but not lose that failover.
    policy = stale["services"]["shop"]["policy"]
    site.put(POLICY, policy)
    policy["retry"] = {"attempts": 5}
    site.apply(stale)
    del policy["failover"]
    assert "would find no instance" in site.apply(stale, code=1).stdout


@pytest.mark.parametrize("is_removal", [False, True])
@pytest.mark.parametrize(
    ("setting", "path", "body", "value"),
    [
        (("key", "config/shop/timeout"), "/v1/kv/config/shop/timeout", 9, "9"),
        (("expect", "shop"), "/services/shop/expectation", {"instances": 0}, 0),
        (("policy", "shop"), POLICY, {"retry": {"attempts": 9}}, 9),
    ],
)
def test_a_change_in_between_stops_it_and_a_second_run_finishes(
    site, before_step, setting, path, body, value, is_removal
):
    text, options = "services: {}" if is_removal else SHOP, "--prune * --prune /*"
    if is_removal:
        site.apply(SHOP)
    before_step[1 + 3 * is_removal] = lambda: site.put(path, body)

    stopped = site.apply(text, f"{options} --output json", 1)

    assert site.state[setting] == value
    changes = json.loads(stopped.stdout)["changes"]
    left = [(one["kind"], one["name"]) for one in changes if not one["done"]]
    assert left[0] == setting
    assert f"{3 - len(left)} of 3 changes made" in json.loads(stopped.stderr)["hint"]
    assert f"{len(left)} change" in site.apply(text, options).stdout
    site.apply(text, f"{options} --check")


@pytest.mark.parametrize("failover", [[], ["spare"]])
def test_an_outage_lets_no_outdated_route_in_but_a_new_service_gets_its_own(
    site, failover
):
    site.run("register spare 127.0.0.1 80")
    site.put(POLICY, {"failover": failover})
    for one in ask(site.url, "/services/shop")["instances"]:
        ask(site.url, f"/deregister/{one['service_id']}?crashed=kill", method="DELETE")
    file = with_route({"subset": {"version": "v0"}}, failover=failover)
    file["services"]["new"] = file["services"]["shop"]

    said = site.apply(file, code=1).stdout

    assert "+ policy new" in said
    assert "! the policy of shop stays" in said


def test_a_key_that_is_locked_in_between_is_not_pruned(site, before_step):
    site.put("/v1/kv/a/b", 7)
    before_step[1] = lambda: site.lock("a/b")

    site.apply("keys: {}", "--prune a/*", 1)

    assert site.state == {("key", "a/b"): "7"}


def _no_answer():
    raise Unavailable("no replica could answer")


@pytest.mark.parametrize(
    ("stop", "code"),
    [(_no_answer, 3), (lambda: signal.raise_signal(signal.SIGTERM), 1)],
)
def test_it_says_which_change_may_have_happened(site, before_step, stop, code):
    before_step[2] = stop

    said = site.apply(SHOP, code=code).stderr

    assert "1 of 3 changes made, up to key config/shop/timeout, and perhaps" in said


@pytest.mark.parametrize("content", [None, "", "# soon\n", "services:\n"])
def test_an_empty_folder_removes_nothing(site, content):
    site.apply(SHOP)
    (site.folder / "all.yaml").unlink()
    if content is not None:
        (site.folder / "all.yaml").write_text(content)

    site.run(f"apply {site.folder} --prune * --prune /*", 2)

    assert len(site.state) == 3


def test_a_mistyped_service_gets_a_warning(site):
    done = site.apply("services: {shpo: {expect: 3}}", "--dry-run")

    assert "did you mean shop?" in done.stderr


def test_nothing_is_written_until_the_upgrade_is_finalized(site):
    site.harness.cases.machine.agreed(12)

    assert "upgrade finalize" in site.apply(SHOP, code=3).stderr
    assert site.state == {}


def test_policies_come_in_pages(site):
    site.apply({"services": {n: {"policy": {"retry": {"attempts": 3}}} for n in "cab"}})

    first, last = (
        ask(site.url, f"/policies?limit=2{q}").json for q in ("", "&after=b")
    )

    assert [one["service_name"] for one in first["policies"] + last["policies"]] == [
        *"abc"
    ]
    assert (first["next"], "next" in last) == ("b", False)


@pytest.mark.parametrize("seed", range(2))
def test_random_files_and_patterns_agree_with_a_naive_model(site, seed):
    dice, model = random.Random(seed), {("key", "a/1"): "7"}
    site.lock("a/1")
    services, patterns = ["a", "ab", "b"], ["a", "a*", "*", "a/*", "a/2", "/a", "/*"]
    for _ in range(12):
        keys = ["a", "ab/1", *(f"a/{n}" for n in range(dice.choice((3, 3, 300))))]
        every = {("key", name): dice.choice(("", "x", "7")) for name in keys}
        every |= {("expect", name): dice.randrange(3) for name in services}
        every |= {("policy", name): dice.randrange(3, 5) for name in services}
        wanted = {one: value for one, value in every.items() if dice.random() < 0.6}
        pruned, file = (
            dice.sample(patterns, dice.randrange(3)),
            {"services": {}, "keys": {}},
        )
        for (kind, name), value in wanted.items():
            if kind == "key":
                file["keys"][name] = value
            else:
                field = value if kind == "expect" else {"retry": {"attempts": value}}
                file["services"].setdefault(name, {})[kind] = field
        kept = {
            (kind, name): value
            for (kind, name), value in model.items()
            if not any(
                fnmatchcase(name, p.lstrip("/")) and ("/" in p) == (kind == "key")
                for p in pruned
            )
        }
        before, model = model, kept | wanted | {("key", "a/1"): "7"}
        is_blocked = wanted.get(("key", "a/1"), "7") != "7"
        options = " ".join(f"--prune {one}" for one in pruned)

        site.apply(file, f"{options} --check", int(is_blocked or model != before))
        site.apply(file, options, int(is_blocked))

        assert site.state == model
        site.apply(site.run("dump --keys *").stdout, "--check --prune * --prune /*")
    assert "keys" not in site.run("dump").stdout


@pytest.mark.parametrize(("attempts", "warns"), [(2, True), (3, False)])
def test_apply_and_set_warn_of_a_retry_without_effect(site, attempts, warns):
    applied = site.apply(SHOP.replace("attempts: 3", f"attempts: {attempts}"))
    file = site.folder / "policy.json"
    file.write_text(json.dumps({"retry": {"attempts": attempts}}))

    for done in (applied, site.run(f"policy shop set {file}")):
        assert ("only default values" in done.stderr) == warns


def test_the_newer_fields_of_a_policy_survive_a_dump(site):
    newer = {"explicit": ["retry"], "timeout_ms": 500}
    file = site.folder / "policy.json"
    file.write_text(json.dumps({"retry": {"attempts": 2}} | newer))
    done = site.run(f"policy shop set {file} --keep-release")
    assert "only default values" not in done.stderr
    file.unlink()
    dumped = site.run("dump").stdout

    site.apply(dumped, "--check")
    site.run("policy shop reset")
    assert "timeout_ms is 500" in site.apply(dumped).stdout

    shown = json.loads(site.run("policy shop show --output json").stdout)
    assert shown | newer == shown
