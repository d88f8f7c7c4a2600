import json
import subprocess
import sys

import pytest

from bench.launchers.replica import TOP
from registry.sync.files.definitions import File, combine

MACHINE = "machine.invalid"
DB = {"name": "db", "host": "db.invalid", "port": 5432}
YAML = "name: db\nhost: db.invalid\nport: 5432\n"
TOML = 'name = "db"\nhost = "db.invalid"\nport = 5432\n'
WEB = {"name": "web", "port": 80}
TCP = {"tcp": "localhost:81", "interval": "5s"}
HCL = 'service {\n  name = "web"\n  port = 80\n}\n'
BOMB = "x-0: &a0 [a]\n" + "".join(
    f"x-{n + 1}: &a{n + 1} [{f'*a{n}, ' * 9}]\n" for n in range(20)
)


def read(files, machine=MACHINE, encoding="utf-8"):
    def content(value):
        text = value if isinstance(value, str) else json.dumps(value, indent=1)
        return text.encode(encoding)

    return combine([File.of(n, content(v)) for n, v in files.items()], "s", machine)


def bodies(files, **options):
    found = read(files, **options)
    assert found.problems == []
    return [one.body for one in found.wanted]


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("a.json", [DB]),
        ("a.json", {"services": [DB]}),
        ("A.JSON", {"Name": "db", "Host": "db.invalid", "Port": "5432"}),
        ("a.yml", f"---\n[]\n---\n{YAML}---\n"),
        ("a.yaml", f"x-a: &a {DB | {'port': 1}}\nservices:\n- {{port: 5432, <<: *a}}"),
        ("a.toml", TOML),
        ("sub/b.toml", f"[[services]]\n{TOML}"),
    ],
)
def test_every_form_gives_the_same_body_and_id(name, content):
    (wanted,) = read({name: content}).wanted

    assert (wanted.body, wanted.origin) == (DB, f"file {name}")
    assert wanted.service_id == read({"b.json": [WEB, DB]}).wanted[1].service_id


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_are_read(encoding):
    assert bodies({"a.yaml": YAML.replace("\n", "\r\n")}, encoding=encoding) == [DB]


def test_yaml_values_stay_as_they_were_written():
    more = "version: 1.10\nzone: no\ntags: [007, 22:22, 2024-01-02, 8]\n"
    metadata = "metadata: {a: 1.10, b: 2, c: '2', on: true, 5: 0.5}"

    (body,) = bodies({"a.yaml": YAML + more + metadata})

    assert (body["version"], body["zone"]) == ("1.10", "no")
    assert body["tags"] == ["007", "22:22", "2024-01-02", "8"]
    assert body["metadata"] == {"a": "1.10", "b": 2, "c": "2", "on": True, "5": 0.5}


def consul(**more):
    return {"service": WEB | more}


@pytest.mark.parametrize(
    ("ending", "content", "expected"),
    [
        ("json", [DB, DB | {"port": 0}], "line 10: port must be from 1"),
        ("json", [DB, {"name": "a"}], "line 8: port is missing"),
        ("json", [DB, DB | {"zone": "a"}], "line 8: db is defined twice"),
        ("json", '{"name": "a",\n"name": "b"}', "line 2: is not usable JSON: the key"),
        ("json", '{"name": "NaN",\n"port": NaN}', "line 2: is not usable JSON: NaN"),
        ("json", '[\n{"name": ', "line 2, column 10: it ends too early"),
        ("json", DB | {"zone": "\ud800"}, "line 5: a text has half a character"),
        ("json", {"server": True, "servcie": WEB}, "line 3: 'servcie' is unknown"),
        ("json", {"database": DB}, "line 2: 'database' is unknown"),
        ("json", consul(chek=TCP), "line 5: chek is no field"),
        ("json", consul(health=TCP), "line 5: health is no field"),
        ("json", consul(checks=[TCP, {"args": ["a"]}]), "line 11: checks[1].args is"),
        ("json", consul(check={"ttl": "5s"}), "line 6: check.ttl is not supported"),
        ("json", consul(check=TCP | {"grpc": "a:1"}), "line 8: check.grpc needs"),
        ("json", consul(connect={"sidecar_service": {}}), "no service mesh"),
        ("json", consul(port=0), "line 4: port is missing"),
        ("hcl", '# service {\nservice {\n name = "a"\n}', "line 2: port is missing"),
        ("hcl", HCL + HCL.replace("80", '"x"'), "line 7: port must be"),
        ("hcl", HCL.replace("service", "servcie"), "line 1: 'servcie' is unknown"),
        ("hcl", HCL.replace("service", 'service "a"'), "line 1: a is no field"),
        ("hcl", HCL.replace("}", "checks { ttl = '5s' }"), "line 4: single quotes"),
        ("hcl", HCL.replace("}", 'checks { ttl = "5s" } }'), "line 4: checks[0].ttl"),
        ("hcl", HCL.replace("}", ""), "is not valid HCL: line 1: this { is not closed"),
        ("hcl", HCL.replace('"web"', "web"), "line 2: expected a value; a text needs"),
        ("hcl", HCL.replace('"web"', '"web'), 'line 2: a quote (") is not closed'),
        ("hcl", HCL.replace('"web"', '"${a"\n{'), "line 2: a `${` or a quote"),
        ("hcl", HCL.replace("web", "\\d"), "line 2: a backslash"),
        ("hcl", HCL.replace("80", "$PORT"), "line 3: a placeholder"),
        ("hcl", HCL.replace("80", "{{ port }}"), "line 3: a placeholder"),
        ("hcl", HCL.replace("80", "<<END"), "line 3: this heredoc does not end"),
        ("hcl", HCL.replace("80", "09"), "line 3: this is no usable number"),
        ("hcl", HCL.replace(" = 80", ": 80"), "line 3: HCL has = between"),
        ("hcl", consul(port=0), "line 4: port is missing"),
        ("hcl", '{"service":\n', "is not valid JSON: line 2"),
        pytest.param("hcl", "service = " + "[" * 100_000, " nest", id="deep HCL"),
        pytest.param("hcl", "service {" + " a" * 100_000, " nest", id="labels"),
        (
            "json",
            [{"labels": {}, "targets": ["a:1"]}],
            "line 4: this is a list of Prom",
        ),
        (
            "yml",
            "- targets: [a:1]\n  labels: {job: a}",
            "line 1: this is a list of Prom",
        ),
        ("yml", "targets: []", "Write one definition for each target"),
        ("yaml", "# nothing\n---\n", "is empty; to define no service, write []"),
        ("yaml", "\nservices:\n", "line 2: a definition must be an object"),
        (
            "yaml",
            f"{YAML}---\n{YAML}tgas: [a]",
            "line 8: tgas is an unknown field: did",
        ),
        ("yaml", f"# {'é' * 50}\n{YAML}owner: me\n\n", "line 5: owner is an unknown"),
        ("yaml", f"{YAML}port: 1", "line 4: the key 'port' appears twice"),
        ("yaml", f"{YAML}check:\n\tkind: tcp", "line 5: a tab"),
        ("yaml", f"{YAML}check:\n  script: a", "line 5: check.script is an unknown"),
        ("yaml", f"{YAML}check: {{tcp: ':1'}}", "line 4: check must be an http"),
        ("yaml", f"{YAML}check:\n  interval: x", "line 5: check.interval does not"),
        ("yaml", f"{YAML}checks:\n- kind: tcp\n  port: x", "line 6: checks[0].port"),
        ("yaml", f"{YAML}checks: {{kind: tcp}}", "line 4: checks does not count"),
        ("yaml", f"{YAML}check: tcp\nhealthEndpoint: /", "line 5: health_endpoint"),
        ("yaml", "name: a\nhost:\nport: 1", "line 2: host is missing"),
        ("yaml", "name: {{ name }}", "line 1: a key must be a text"),
        ("yaml", "name: !vault a", "line 1: YAML's tags"),
        ("yaml", "name:\xa0a\nport: 1", "line 1 has a no-break space"),
        ("yaml", f"{YAML}check:\n  kind: tpc", "line 5: check.kind must be one of"),
        ("yaml", "&a [*a]", "line 1: this alias"),
        pytest.param("yaml", BOMB, "make this file too large", id="aliases"),
        pytest.param("yaml", "[" * 100_000, " nest", id="depth"),
        ("toml", f"[[services]]\n{TOML}" * 2 + "version = 1.10", "line 9: version"),
        (
            "toml",
            f"{TOML}[check] # a = 1\nkind = 'tcp'\nfailures = -1",
            "line 6: check",
        ),
        ("toml", f"{TOML}metadata.a = nan", "line 4: this number"),
        ("toml", f"{TOML}tags = [", "line 4: is not valid TOML"),
    ],
)
def test_a_broken_file_is_named_with_line_and_cause(ending, content, expected):
    found = read({f"a.{ending}": content, "good.json": WEB})

    (problem,) = found.problems
    assert problem.startswith(f"file a.{ending}: ")
    assert expected in problem
    assert found.unknown == {f"a.{ending}"}
    assert [one.origin for one in found.wanted] == ["file good.json"]


@pytest.mark.parametrize("content", [WEB, consul()])
def test_a_definition_without_address_gets_that_of_its_machine(content):
    here, there = (read({"a.json": content}, host).wanted[0] for host in "ab")

    assert (here.body["host"], there.body["host"]) == ("a", "b")
    assert here.service_id != there.service_id
    assert "--host" in read({"a.json": content}, machine="").problems[0]


@pytest.mark.parametrize(
    "content",
    [
        DB | {"checks": [{"kind": "tcp", "host": "localhost"}]},
        consul(address="db.invalid", check=TCP),
    ],
)
def test_a_check_of_localhost_means_the_machine(content):
    assert bodies({"a.json": content})[0]["checks"][0]["host"] == MACHINE


def test_consuls_definition_is_translated_and_what_is_lost_is_named():
    check = {
        "HTTP": "https://localhost:8443/up",
        "tls_skip_verify": True,
        "Header": {"A": ["b"]},
        "Interval": "1m",
        "deregister_critical_service_after": "1h",
    }
    more = {"Meta": {"zone": "a"}, "weights": {"passing": 3}, "enableTagOverride": True}

    found = read({"a.json": consul(ID="w", Check=check, **more) | {"data_dir": "/a"}})

    assert found.wanted[0].body == WEB | {
        "host": MACHINE,
        "metadata": {"zone": "a"},
        "zone": "a",
        "weight": 3,
        "initial_status": "starting",
        "checks": [
            {
                "id": "service:w",
                "kind": "http",
                "port": 8443,
                "path": f"https://{MACHINE}:8443/up",
                "tls_skip_verify": True,
                "headers": {"A": ["b"], "X-Registry-Probe": ["written as localhost"]},
                "warning_status": 429,
                "interval_seconds": 60,
                "timeout_seconds": 10,
                "failures": 1,
                "successes": 1,
            }
        ],
    }
    lost = ("enableTagOverride", "deregister_critical", "settings of Consul's agent")
    assert all(word in text for word, text in zip(lost, found.warnings, strict=True))


def test_top_level_checks_count_for_their_service_or_all_of_their_folder():
    checks = [TCP | {"name": "own", "service_id": "web"}, TCP | {"name": "all"}]
    files = {
        "a.json": {"services": [WEB, WEB | {"id": "second"}]},
        "checks.json": {"checks": checks},
        "consul.hcl": 'watches = [{ service = "web" }]',
        "sub/b.json": consul(id="third"),
    }

    ids = [[check["id"] for check in one.get("checks", ())] for one in bodies(files)]

    assert ids == [["own", "all"], ["all"], []]


@pytest.mark.parametrize(
    ("name", "content"),
    [
        ("b.json", {"check": {"name": "disk", "args": ["df"], "interval": "5s"}}),
        ("b.json", {"check": TCP | {"name": "a", "service_id": "wbe"}}),
        ("b.json", '{"che'),
        ("b.hcl", 'check = { service_id = "web" }'),
        ("b.hcl", "check {"),
    ],
)
def test_a_service_is_not_listed_without_a_check_from_another_file(name, content):
    found = read({"a.json": consul(), name: content})

    assert found.wanted == []
    assert "a.json" in found.unknown
    assert found.problems[0].startswith(f"file {name}: ")


@pytest.mark.parametrize(
    "content",
    [
        HCL,
        consul(),
        f"// JSON\n{json.dumps(consul())}",
        'service = { name = "web", port = 80, }',
        '/* a */ services = [{ "name" = "web" port = 0x50 },] // b',
        'server = true\r\nports { dns = -1 }\r\nService { Name = "web" Port = 80 } #',
    ],
)
def test_every_form_of_hcl_gives_the_same_as_json(content):
    (wanted,), (same,) = (
        read({"a.hcl": content}).wanted,
        read({"a.json": consul()}).wanted,
    )

    assert (wanted.body, wanted.service_id) == (same.body, same.service_id)


def test_hcl_is_read_as_consul_reads_it():
    text = r"""
    services { name = "db" port = 1 port = 2 }
    services {
      name = "web"
      port = 80
      tags = ["${A:-"b"}", "100%{"]
      tags = ["\"\u00e9\303\251\\"]
      meta = [{ "a-b" = "c", true_d = "# e" }]
      weights { passing = 3 }
      checks { tcp = "localhost:81" interval = "5s" }
      checks = [{
        http = "http://localhost/"
        interval = "5s"
        header { X = ["y"] }
        body = <<-END
          a
            "b\n"
          END
      }]
    }
    """
    db, web = bodies({"a.hcl": text})

    assert (db["port"], web["weight"]) == (2, 3)
    assert web["tags"] == ('${A:-"b"}', "100%{", '"éé\\')
    assert web["metadata"] == {"a-b": "c", "true_d": "# e"}
    tcp, http = web["checks"]
    assert (tcp["port"], http["headers"]["X"]) == (81, ["y"])
    assert http["body"] == 'a\n  "b\\n"\n'


@pytest.mark.parametrize(
    ("content", "keeps_copies"),
    [
        ("# service {}\n", False),
        ('server = true\nnew_setting = 1\nacl { tokens { agent = "a" } }', False),
        ({"server": True, "new_setting": 1}, False),
        (
            'service "a" { policy = "write" }\nservice_prefix "" { policy = "read" }',
            False,
        ),
        (
            'Kind = "terminating-gateway"\nName = "a"\nServices = [{ Name = "b" }]',
            False,
        ),
        ('job "a" {\n count = var.count\n service { name = "a" }\n}', True),
        ("bind_addr = {{ address }}", True),
        ("\n", True),
    ],
)
def test_other_hcl_beside_the_definitions_only_gets_a_warning(content, keeps_copies):
    found = read({"other.hcl": content, "web.hcl": HCL})

    assert (len(found.wanted), found.problems) == (1, [])
    assert found.unknown == ({"other.hcl"} if keeps_copies else set())
    assert found.warnings[0].startswith("file other.hcl: ")


def test_hcl_with_too_many_values_is_refused(monkeypatch):
    monkeypatch.setattr("registry.sync.files.hcl.MAX_TOKENS", 9)

    assert read({"a.hcl": HCL}).problems == []
    assert "line 5: the file is too long" in read({"a.hcl": HCL * 2}).problems[0]


@pytest.mark.slow
def test_the_parser_of_hcl_is_imported_only_for_hcl():
    code = (
        f"import sys, {File.__module__} as d; d.File.of('a.hcl', b'[]');"
        "assert 'lark' not in sys.modules"
    )

    subprocess.run([sys.executable, "-c", code], check=True, cwd=TOP, timeout=60)
