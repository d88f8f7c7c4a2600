"""Values and names in the environment, as people and platforms really write them."""

from contextlib import suppress
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from registry.config.env_values import plain_value
from registry.config.load import read_unchecked
from registry.config.names import unknown_names
from tests.unit.registry.config.loading import load_in, mistakes_in, write_file


@pytest.mark.parametrize(
    "written",
    [
        "9000", '"9000"', "'9000'", " 9000\r", "9000 # ours", '"9000"  # ours',
        "\u201c9000\u201d", "\u201e9000\u201c", "\u00a09000\u200b",
        '" 9000 "', "\ufeff9000",
    ],
)  # fmt: skip
def test_quotes_comments_and_blanks_around_a_value_do_not_count(written: str) -> None:
    assert plain_value(written) == "9000"


@pytest.mark.parametrize("written", ['""', "''", "# none", "  "])
def test_value_without_content_counts_as_unset(tmp_path: Path, written: str) -> None:
    assert load_in(tmp_path, {"SERVICE_TTL": written}).config.service_ttl_seconds == 300


@pytest.mark.parametrize(
    ("written", "reason"),
    [
        ("$(POD_NAME)", "still holds $(POD_NAME)"),
        ("a-${ORDINAL}", "still holds ${ORDINAL}"),
        ("{{ node_id }}", "still holds {{ node_id }}"),
        ("<your node id>", "still holds <your node id>"),
        ("%i/a", "still holds %i/"),
    ],
)
def test_variable_that_nothing_replaced_is_a_mistake(
    tmp_path: Path, written: str, reason: str
) -> None:
    env = {"SERVICE_REGISTRY_NODE_ID": written}

    assert reason in mistakes_in(tmp_path, env)[0]
    write_file(tmp_path, {"cluster": {"node_id": written}})
    assert reason in mistakes_in(tmp_path)[0]


def test_a_list_may_have_a_line_and_a_comment_for_each_item(tmp_path: Path) -> None:
    peers = "# ours\na=127.0.0.1:1 # here\nb=127.0.0.1:2\n\nc=127.0.0.1:3  # new\n"
    env = {"SERVICE_REGISTRY_PEERS": peers, "SERVICE_REGISTRY_NODE_ID": "a"}

    assert list(load_in(tmp_path, env).config.cluster.peers) == ["a", "b", "c"]


def test_lists_may_be_json(tmp_path: Path) -> None:
    env = {
        "SERVICE_REGISTRY_PEERS": '{"a": "127.0.0.1:1", "b": "h:2", "c": "h:3"}',
        "SERVICE_REGISTRY_RAFT_KEY_FILE": "key",
        "SERVICE_REGISTRY_NODE_ID": "a",
        "SERVICE_REGISTRY_BIND": "[::1]:8100",
        "HEALTH_CHECK_ALLOW": '["10.0.0.0/8"]',
    }
    config = load_in(tmp_path, env).config

    assert config.bind_address == ("::1", 8100)
    assert config.health_check.allow == ("10.0.0.0/8",)
    env["SERVICE_REGISTRY_PEERS"] = '["a=127.0.0.1:1", "b=h:2", "c=h:3"]'
    assert load_in(tmp_path, env).config == config


def test_password_that_nothing_replaced_is_a_warning(tmp_path: Path) -> None:
    env = {"HANA_PASSWORD": "${HANA_PASSWORD}"}

    assert "is the name of a variable" in load_in(tmp_path, env).warnings[0]
    assert load_in(tmp_path, {"HANA_PASSWORD": "$ecret # 1"}).warnings == ()
    assert load_in(tmp_path, {"HANA_PASSWORD": "[1]"}).config.hana.password == "[1]"


@given(st.text() | st.text("\"'# ${}()<>%ab\u201c\n"))
def test_any_text_gives_a_value_or_a_reason(text: str) -> None:
    with suppress(ValueError):
        assert plain_value(text) == plain_value(text).strip()
    list(unknown_names({text: "1", f"SERVICE_REGISTRY_{text}": text}))


def test_folder_with_a_number_sign_should_be_quoted(tmp_path: Path) -> None:
    env = {"SERVICE_REGISTRY_DATA_DIR": "/data # of a"}
    assert "has a # behind a blank" in load_in(tmp_path, env).warnings[0]

    env = {"SERVICE_REGISTRY_DATA_DIR": '"/data # of a"'}
    assert load_in(tmp_path, env).config.cluster.data_dir == "/data # of a"


def test_folder_may_begin_at_home(tmp_path: Path) -> None:
    env = {"SERVICE_REGISTRY_DATA_DIR": "~/data"}

    assert load_in(tmp_path, env).config.cluster.data_dir == "/home/me/data"


@pytest.mark.parametrize("written", ["~/data", "$HOME/data", "data-${ID}", '"a"'])
def test_data_folder_of_a_former_version_is_found_again(
    tmp_path: Path, written: str
) -> None:
    """It took each name literally, and another folder would be empty."""
    (tmp_path / written).mkdir(parents=True)
    loaded = load_in(tmp_path, {"SERVICE_REGISTRY_DATA_DIR": written})

    assert loaded.config.cluster.data_dir == written
    assert "SERVICE_REGISTRY_DATA_DIR" in loaded.warnings[0]
    write_file(tmp_path, {"cluster": {"data_dir": written}})
    assert load_in(tmp_path).config.cluster.data_dir == written


@pytest.mark.parametrize(
    ("name", "written"),
    [
        ("SERVICE_REGISTRY_DATA_DIR", "$HOME/data"),
        ("SERVICE_REGISTRY_ADVERTISE", "http://$(POD_IP):8100"),
        ("HANA_ODATA_URL", "file:///var/log/${NAME}.jsonl"),
        ("SERVICE_REGISTRY_DATA_DIR", "/data/${ID}"),
        ("HANA_USERNAME", "${HANA_USER}"),
    ],
)
def test_texts_with_which_a_former_version_started_are_only_doubted(
    tmp_path: Path, name: str, written: str
) -> None:
    assert "still holds $" in load_in(tmp_path, {name: written}).warnings[0]


@pytest.mark.parametrize(
    ("name", "meant"),
    [
        ("SERVICE_REGISTRY_PORT", "SERVICE_REGISTRY_BIND"),
        ("SERVICE_REGISTRY_BIND_ADDRESS", "SERVICE_REGISTRY_BIND"),
        ("SERVICE_REGISTRY_LOGLEVEL", "SERVICE_REGISTRY_LOG_LEVEL"),
        ("SERVICE_REGISTRY_CLUSTER_PEERS", "SERVICE_REGISTRY_PEERS"),
        ("SERVICE_REGISTRY_SERVICE_TTL", "SERVICE_TTL"),
        ("SERVICE_REGISTRY_STRATEGY", "load_balancing.strategy in the JSON file"),
        ("SERVICE_REGISTERY_BIND", "SERVICE_REGISTRY_BIND"),
        ("service-registry-bind", "SERVICE_REGISTRY_BIND"),
        ("\ufeffSERVICE_REGISTRY_BIND", "SERVICE_REGISTRY_BIND"),
        ("SERVICE_REGISTRY_XYZ", ""),
        ("HEALTH_CHECK_FAILURE_THRESHOLD", "HEALTH_CHECK_FAILURES"),
        ("HEALTH_CHECK_INTERVAL_SECONDS", "HEALTH_CHECK_INTERVAL"),
        ("HEALTH_CHECK_TIMOUT", "HEALTH_CHECK_TIMEOUT"),
        ("health_check_interval", "HEALTH_CHECK_INTERVAL"),
        ("SERVICE_TTL_SECONDS", "SERVICE_TTL"),
        ("HANA_ODATA_URI", "HANA_ODATA_URL"),
    ],
)
def test_name_that_is_nearly_ours_is_told(name: str, meant: str) -> None:
    assert list(unknown_names({name: "1"})) == [(name, meant)]


def test_file_of_tokens_under_the_name_for_clients_is_told() -> None:
    wrong = {"SERVICE_REGISTRY_TOKEN_FILE": "/etc/tokens.toml"}
    right = {"SERVICE_REGISTRY_TOKENS_FILE": "/etc/tokens.toml"}

    assert list(unknown_names(wrong)) == [(*wrong, *right)]
    assert list(unknown_names(wrong | right)) == []
    assert list(unknown_names({"SERVICE_REGISTRY_TOKEN_FILE": "/etc/me.token"})) == []


def test_names_of_hana_count_only_where_logs_are_sent_there() -> None:
    env = {"HANA_USER": "DBADMIN", "HANA_HOST": "h", "HANA_PORT": "443"}

    assert list(unknown_names(env)) == []
    shipping = env | {"HANA_ODATA_URL": "https://h/x"}
    assert list(unknown_names(shipping)) == [("HANA_USER", "HANA_USERNAME")]
    assert list(unknown_names(shipping | {"HANA_USERNAME": "DBADMIN"})) == []


def service_links(service: str, port: int = 8100) -> dict[str, str]:
    """Return what Kubernetes sets in each pod for a Service with a named port."""
    host, url = "10.96.0.7", f"tcp://10.96.0.7:{port}"
    return {
        f"{service}_SERVICE_HOST": host,
        f"{service}_SERVICE_PORT": str(port),
        f"{service}_SERVICE_PORT_HTTP": str(port),
        f"{service}_PORT": url,
        f"{service}_PORT_{port}_TCP": url,
        f"{service}_PORT_{port}_TCP_PROTO": "tcp",
        f"{service}_PORT_{port}_TCP_PORT": str(port),
        f"{service}_PORT_{port}_TCP_ADDR": host,
    }


def variables(names: str) -> dict[str, str]:
    """Return an environment with these names."""
    return dict.fromkeys(names.split(), "1")


OTHERS = {
    "Kubernetes": service_links("KUBERNETES", 443)
    | service_links("SERVICE_REGISTRY")
    | service_links("SERVICE_REGISTRY_READERS")
    | service_links("HEALTH_CHECK")
    | service_links("HANA"),
    "images": variables(
        """
        PATH HOSTNAME HOME LANG GPG_KEY PYTHON_VERSION PYTHON_SHA256 PORT HOST TZ TERM
        HEALTHCHECK_INTERVAL HEALTHCHECK_TIMEOUT HEALTHCHECK_RETRIES HEALTHCHECK_START
        HEALTH_CHECK_PATH HEALTH_CHECK_PORT HEALTH_CHECK_URL HEALTH_CHECK_DELAY
        SCHEMA_REGISTRY_URL SCHEMA_REGISTRY_HOST_NAME REGISTRY_HTTP_ADDR REGISTRY_PORT
        SERVICE_NAME SERVICE_TYPE SERVICE_TLS SERVICE_PORT SERVICE_URL SERVICE_TAGS
        SERVICE_REGISTRATION_URL SERVICE_DISCOVERY_URL LOG_LEVEL BIND_ADDRESS NODE_ID
        TLS_CERT_FILE HANA_USER HANA_PASSWORD HANA_HOST HANA_PORT HANA_SCHEMA
        """
    ),
    "systemd": variables(
        """
        INVOCATION_ID JOURNAL_STREAM SYSTEMD_EXEC_PID NOTIFY_SOCKET LISTEN_FDS MAINPID
        STATE_DIRECTORY RUNTIME_DIRECTORY SERVICE_RESULT EXIT_CODE USER LOGNAME
        """
    ),
    "GitLab CI": variables(
        """
        CI CI_REGISTRY CI_REGISTRY_IMAGE CI_REGISTRY_PASSWORD CI_REGISTRY_USER CI_JOB_ID
        CI_SERVER_PORT CI_SERVER_HOST CI_JOB_TOKEN CI_COMMIT_SHA GITLAB_CI GITLAB_USER
        """
    ),
}


@pytest.mark.parametrize("platform", OTHERS)
def test_variables_of_platforms_and_other_programs_are_ignored(platform: str) -> None:
    assert list(unknown_names(OTHERS[platform])) == []


def test_port_of_a_person_is_told_beside_the_links_of_kubernetes() -> None:
    env = service_links("SERVICE_REGISTRY") | {"SERVICE_REGISTRY_PORT": "9000"}

    assert list(unknown_names(env)) == [
        ("SERVICE_REGISTRY_PORT", "SERVICE_REGISTRY_BIND")
    ]


def test_unused_files_of_a_template_stop_no_replica(tmp_path: Path) -> None:
    """Version 0.1.0 never opened them. Their content is still not taken for a name."""
    env = {"HANA_TLS_CA_FILE": "${HANA_CA}", "SERVICE_REGISTRY_RAFT_KEY_FILE": "$KEY"}
    assert len(load_in(tmp_path, env).warnings) == 2

    env = {"HANA_TLS_CA_FILE": "-----BEGIN CERTIFICATE-----\nMII"}
    assert "not its content" in mistakes_in(tmp_path, env)[0]


def test_a_command_does_not_search_the_environment_for_each_request() -> None:
    class Unsearched(dict[str, str]):
        def __iter__(self):
            raise AssertionError("the search for mistyped names is slow")

    assert read_unchecked(Unsearched()) == read_unchecked({})
