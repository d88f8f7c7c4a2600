"""Defaults < file < environment; one message per mistake, all of them at once."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from registry.config.files import MAX_FILE_BYTES
from registry.config.load import DEFAULT_FILE, load
from registry.config.settings import Address, Config, ConfigMistakes
from registry.config.table import (
    BY_NAME,
    SETTINGS,
    default_of,
    in_force,
    render,
    value_of,
)
from registry.selection.balancing import POLICIES
from tests.unit.registry.config.loading import HOME, load_in, mistakes_in, write_file

SEED_FILE = {
    "bind_address": "0.0.0.0:8100",
    "health_check": {
        "interval_seconds": 30,
        "timeout_seconds": 5,
        "failure_threshold": 3,
    },
    "service_ttl_seconds": 300,
    "load_balancing": {"strategy": "round_robin", "enable_circuit_breaker": True},
}
SEED_ENVIRONMENT = {
    "SERVICE_REGISTRY_BIND": "127.0.0.1:9100",
    "SERVICE_REGISTRY_LOG_LEVEL": "warn",
    "HEALTH_CHECK_INTERVAL": "10",
    "HEALTH_CHECK_TIMEOUT": "2",
    "HEALTH_CHECK_FAILURES": "4",
    "SERVICE_TTL": "60",
    "HANA_ODATA_URL": "https://h.example/odata",
    "HANA_USERNAME": "DBADMIN",
    "HANA_PASSWORD": "secret",
}


def test_the_seeds_file_gives_the_defaults(tmp_path: Path) -> None:
    bare = load_in(tmp_path).config
    write_file(tmp_path, SEED_FILE)
    loaded = load_in(tmp_path)

    assert loaded.config == bare
    assert loaded.warnings == ()
    assert loaded.origins["service_ttl_seconds"] == f"file {DEFAULT_FILE}"


def test_every_environment_name_of_the_seed_counts_and_wins(tmp_path: Path) -> None:
    write_file(tmp_path, SEED_FILE)
    loaded = load_in(tmp_path, SEED_ENVIRONMENT)

    config = loaded.config
    assert config.bind_address == Address("127.0.0.1", 9100)
    assert config.log_level == "warning"
    assert config.health_check.interval_seconds == 10
    assert config.health_check.timeout_seconds == 2
    assert config.health_check.failure_threshold == 4
    assert config.service_ttl_seconds == 60
    assert config.hana.odata_url == "https://h.example/odata"
    assert (config.hana.username, config.hana.password) == ("DBADMIN", "secret")
    assert loaded.origins["bind_address"] == "env SERVICE_REGISTRY_BIND"


def test_table_and_structs_have_the_same_settings() -> None:
    fields = {
        f"{outer}.{inner}" if hasattr(getattr(Config(), outer), "__struct_fields__")
        else outer
        for outer in Config.__struct_fields__
        for inner in getattr(getattr(Config(), outer), "__struct_fields__", ("",))
    }  # fmt: skip

    assert fields == set(BY_NAME)
    assert len(BY_NAME) == len(SETTINGS)


def test_every_balancing_policy_is_a_valid_strategy(tmp_path: Path) -> None:
    for name in POLICIES:
        write_file(tmp_path, {"load_balancing": {"strategy": name}})
        assert load_in(tmp_path).config.load_balancing.strategy == name
    write_file(tmp_path, {"load_balancing": {"strategy": "random"}})
    assert ", ".join(POLICIES) in mistakes_in(tmp_path)[0]


def test_shown_values_are_valid_input(tmp_path: Path) -> None:
    env = {
        "SERVICE_REGISTRY_PEERS": "a=127.0.0.1:8101",
        "SERVICE_REGISTRY_NODE_ID": "a",
    }
    config = load_in(tmp_path, env).config

    for setting in SETTINGS:
        value = value_of(config, setting.name)
        if render(value) != "":
            assert setting.parse(render(value)) == value


def test_empty_means_unset(tmp_path: Path) -> None:
    write_file(tmp_path, {"hana": {"odata_url": "", "username": None}})
    loaded = load_in(tmp_path, dict.fromkeys(SEED_ENVIRONMENT, ""))

    assert loaded.config.hana.odata_url == ""
    assert loaded.config.health_check.interval_seconds == default_of(
        "health_check.interval_seconds"
    )
    assert loaded.warnings == ()


def test_all_mistakes_are_reported_at_once_with_their_places(tmp_path: Path) -> None:
    write_file(tmp_path, {"service_ttl_seconds": "soon", "health_check": 5})
    env = {"HEALTH_CHECK_FAILURES": "none", "SERVICE_REGISTRY_BIND": "here"}

    mistakes = mistakes_in(tmp_path, env)

    assert len(mistakes) == 4
    assert mistakes[0].startswith(f"{DEFAULT_FILE}: service_ttl_seconds = 'soon': must")
    assert mistakes[1] == f"{DEFAULT_FILE}: health_check: must be an object"
    assert any(m.startswith("env HEALTH_CHECK_FAILURES = 'none': ") for m in mistakes)
    assert any(m.startswith("env SERVICE_REGISTRY_BIND = 'here': ") for m in mistakes)


def test_unknown_names_are_warnings_with_the_nearest_known_name(tmp_path: Path) -> None:
    write_file(tmp_path, {"service_ttl_second": 5, "cluster": {"node": "a"}})
    env = {"SERVICE_REGISTRY_DATADIR": "/x", "SERVICE_REGISTRY_URL": "http://h"}

    warnings = load_in(tmp_path, env).warnings

    assert len(warnings) == 3
    assert "did you mean service_ttl_seconds?" in warnings[0]
    assert "cluster.node: unknown key; did you mean cluster.node_id?" in warnings[1]
    assert "did you mean SERVICE_REGISTRY_DATA_DIR?" in warnings[2]


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("{", "is not valid JSON: line 1, column 2"),
        ("[]", "must hold one JSON object"),
        ('{"a": NaN}', "NaN is not a JSON number"),
        (
            '{"log_level": "info", "log_level": "debug"}',
            "'log_level' appears twice",
        ),
        ("[" * 100_000, "not usable JSON|not valid JSON"),
        (" " * (MAX_FILE_BYTES + 1), "larger than"),
    ],
)
def test_unusable_file_is_one_mistake_with_the_reason(
    tmp_path: Path, content: str, reason: str
) -> None:
    write_file(tmp_path, content)

    (mistake,) = mistakes_in(tmp_path)

    assert mistake.startswith(f"{DEFAULT_FILE}: ")
    assert re.search(reason, mistake)


def test_a_directory_in_place_of_the_file_is_named_as_such(tmp_path: Path) -> None:
    (tmp_path / DEFAULT_FILE).mkdir(parents=True)

    (mistake,) = mistakes_in(tmp_path)

    assert "is a directory, not a file" in mistake


def test_a_pipe_in_place_of_the_file_is_refused(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe.json")

    with pytest.raises(ConfigMistakes, match=r"pipe\.json: is not a regular file"):
        load(HOME, config_file=Path("pipe.json"), directory=tmp_path)


def test_file_of_the_option_must_exist(tmp_path: Path) -> None:
    with pytest.raises(ConfigMistakes, match="there is no such file"):
        load(HOME, config_file=Path("mine.json"), directory=tmp_path)


def test_file_must_be_unicode(tmp_path: Path) -> None:
    write_file(tmp_path, {}).write_bytes(b'\xef\xbb\xbf{"log_level": "debug"}')
    assert load_in(tmp_path).config.log_level == "debug"

    write_file(tmp_path, {}).write_bytes(b'{"log_level": "\xff"}')
    assert "line 1, column 16: this is not UTF-8" in mistakes_in(tmp_path)[0]


def test_secrets_are_never_shown(tmp_path: Path) -> None:
    write_file(tmp_path, {"hana": {"password": ["hunter2"]}})
    assert not any("hunter2" in m for m in mistakes_in(tmp_path))

    write_file(tmp_path, {"hana": {"password": "hunter2"}})
    config = load_in(tmp_path).config
    assert "hunter2" not in repr(config)
    address = {"SERVICE_REGISTRY_ADVERTISE": "http://me:hunter2@h:8100"}
    (mistake,) = mistakes_in(tmp_path, address)
    assert "must not contain a user or password" in mistake
    assert "hunter2" not in mistake
    assert in_force(config)["hana.password"] == "(hidden)"


@pytest.mark.parametrize(
    "address",
    ["https://me:hunter2 x@h/logs", "https://me:hunter2'@h/logs", "https://me:hunter2"],
)
def test_a_malformed_address_of_the_logs_shows_no_password(
    tmp_path: Path, address: str
) -> None:
    (mistake,) = mistakes_in(tmp_path, {"HANA_ODATA_URL": address})

    assert mistake.startswith("env HANA_ODATA_URL = 'https://")
    assert "hunter2" not in mistake


def test_an_object_in_place_of_an_address_shows_no_password(tmp_path: Path) -> None:
    parts = {"url": "https://h/logs", "password": "hunter2"}
    write_file(tmp_path, {"hana": {"odata_url": parts}})
    (mistake,) = mistakes_in(tmp_path)

    assert "https://h/logs" in mistake
    assert "hunter2" not in mistake


def test_content_in_place_of_a_file_name_is_never_shown(tmp_path: Path) -> None:
    for name, content in {
        "HANA_PASSWORD_FILE": "hunter2",
        "SERVICE_REGISTRY_TLS_KEY_FILE": "-----BEGIN PRIVATE KEY-----\nhunter2",
        "SERVICE_REGISTRY_RAFT_KEY_FILE": "srk1:hunter2hunter2",
    }.items():
        (mistake,) = mistakes_in(tmp_path, {name: content})

        assert name in mistake
        assert "hunter2" not in mistake


def test_a_password_with_a_slash_is_no_file_name_to_show(tmp_path: Path) -> None:
    (mistake,) = mistakes_in(tmp_path, {"HANA_PASSWORD_FILE": "hunter2/x=="})
    assert "hunter2" not in mistake

    (mistake,) = mistakes_in(tmp_path, {"HANA_PASSWORD_FILE": "/no/such/file"})
    assert "/no/such/file" in mistake


def test_a_password_can_come_from_a_file(tmp_path: Path) -> None:
    secret = tmp_path / "password"
    secret.write_text("hunter2\n")
    env = {"HANA_PASSWORD_FILE": str(secret)}

    loaded = load_in(tmp_path, env)

    assert loaded.config.hana.password == "hunter2"
    assert loaded.origins["hana.password"] == f"file {secret}"
    secret.write_bytes("hunter2\r\n".encode("utf-16"))
    assert load_in(tmp_path, env).config.hana.password == "hunter2"
    secret.write_text("hunter2\n# of DBADMIN\n")
    assert "has more than one line" in load_in(tmp_path, env).warnings[0]
    secret.write_text('"hunter2"')
    assert "hana.password" in load_in(tmp_path, env).warnings[0]
    assert "hunter2" not in load_in(tmp_path, env).warnings[0]
    both = mistakes_in(tmp_path, env | {"HANA_PASSWORD": "x"})
    assert "both given" in both[0]
    secret.unlink()
    assert "No such file" in mistakes_in(tmp_path, env)[0]


def test_keys_may_be_spelled_as_in_other_languages(tmp_path: Path) -> None:
    write_file(
        tmp_path,
        {
            "$schema": "https://example.com/schema.json",
            "_comment": "ours",
            "bindAddress": "h:1",
            "healthCheck": {"intervalSeconds": 10, "failure-threshold": 5, "//": "x"},
            "Load_Balancing": {"Strategy": "P2C"},
        },
    )
    loaded = load_in(tmp_path)

    assert loaded.warnings == ()
    assert loaded.config.bind_address == ("h", 1)
    assert loaded.config.health_check.interval_seconds == 10
    assert loaded.config.health_check.failure_threshold == 5
    assert loaded.config.load_balancing.strategy == "p2c"


def test_other_spelling_of_a_key_never_stops_a_replica(tmp_path: Path) -> None:
    """Version 0.1.0 ignored it, whatever its value was."""
    write_file(
        tmp_path,
        {
            "bindAddress": "h:1",
            "bind_address": "h:2",
            "logLevel": "loud",
            "HEALTH_CHECK": "x",
            "dns": "10.0.0.2",
            "Load_Balancing": {"strategy": "best"},
        },
    )
    loaded = load_in(tmp_path)

    assert loaded.config.bind_address == ("h", 2)
    assert loaded.config.log_level == "info"
    assert len(loaded.warnings) == 5
    assert "bindAddress: is ignored, as bind_address is set" in str(loaded.warnings)


def test_an_address_that_nobody_can_call_is_a_warning(tmp_path: Path) -> None:
    env = {"SERVICE_REGISTRY_ADVERTISE": "http://0.0.0.0:8100"}

    assert "cannot be called" in load_in(tmp_path, env).warnings[0]


FIRST_USE = """
import sys, threading
from registry.config.load import read_unchecked

sys.setswitchinterval(1e-6)
begin = threading.Barrier(8)

def read():
    begin.wait()
    assert read_unchecked({}).service_ttl_seconds == 300

threads = [threading.Thread(target=read) for _ in range(8)]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
"""


@pytest.mark.slow
def test_several_threads_may_read_settings_at_once() -> None:
    """`registry doctor` does. Without care, msgspec ends half of these processes."""
    for _ in range(5):
        subprocess.run((sys.executable, "-c", FIRST_USE), check=True, timeout=60.0)


SHORT, LONG = "SERVICE_REGISTRY_DATACENTER", "SERVICE_REGISTRY_CONSUL_DATACENTER"
IN_SECTION = {"consul": {"datacenter": "east"}}


@pytest.mark.parametrize(
    ("file", "environ"),
    [
        ({}, {SHORT: "east"}),
        ({}, {SHORT: "east", LONG: "east"}),
        ({"datacenter": "east"}, {SHORT: ""}),
        ({"datacenter": "east"} | IN_SECTION, {}),
        ({"datacenter": "west"}, {LONG: "east"}),
        ({"consul": {"datacenter": "west"}}, {SHORT: "east"}),
    ],
)
def test_the_datacenter_has_two_names(tmp_path: Path, file, environ) -> None:
    write_file(tmp_path, file)
    loaded = load_in(tmp_path, environ)
    assert (loaded.config.consul.datacenter, loaded.warnings) == ("east", ())


@pytest.mark.parametrize(
    ("file", "environ"),
    [({}, {SHORT: "west", LONG: "east"}), ({"datacenter": "west"} | IN_SECTION, {})],
)
def test_two_names_must_not_differ(tmp_path: Path, file, environ) -> None:
    write_file(tmp_path, file)
    (mistake,) = mistakes_in(tmp_path, environ)
    assert "'west': is another name for consul.datacenter, which is 'east'" in mistake


def test_wrong_value_that_a_release_ignored_prevents_no_start(tmp_path: Path) -> None:
    loaded = load_in(tmp_path, {SHORT: "Frankfurt am Main"})
    assert loaded.config.consul.datacenter == "dc1"
    assert loaded.warnings[0].startswith(f"env {SHORT} = 'Frankfurt am Main': must")
