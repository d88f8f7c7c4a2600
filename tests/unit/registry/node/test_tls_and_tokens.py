"""Changes to the files of tokens and certificates while a replica runs."""

import time
from pathlib import Path
from typing import Any

import msgspec
import pytest
from structlog.testing import capture_logs

from bench.launchers.certificates import DAY, Authority
from cluster.transport.settings import Tls
from registry.config.settings import (
    Address,
    AuthConfig,
    ClusterSettings,
    Config,
    TlsConfig,
)
from registry.errors import UnknownToken
from registry.http.access import token_file
from registry.http.request import ConnectionPeer
from registry.node.tls_and_tokens import TLS_INVALID, TOKENS_INVALID, Protection

CALLER = ConnectionPeer("10.0.0.1")


def entry(name: str) -> tuple[str, str]:
    """Return a token's header, and its entry."""
    token, digest = token_file.mint()
    return f"Bearer {token}", token_file.entry(name, {}, admin=True) % digest


def settle(protection: Protection) -> None:
    """Check the files until a change counts as complete."""
    protection.look()
    protection.look()


def protected(file: Path) -> Protection:
    """Return the protection of a replica with this file of tokens."""
    auth = AuthConfig(tokens_file=str(file))
    return Protection(msgspec.structs.replace(Config(), auth=auth))


def test_changed_tokens_apply_without_a_restart(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    (old, old_entry), (new, new_entry) = entry("old"), entry("new")
    file.write_text(old_entry)
    protection = protected(file)
    assert protection.gate.admit(CALLER, old)

    file.write_text(new_entry)
    settle(protection)

    assert protection.gate.admit(CALLER, new)
    with pytest.raises(UnknownToken):
        protection.gate.admit(CALLER, old)


def test_after_a_mistake_in_the_file_the_former_tokens_stay_valid(
    tmp_path: Path,
) -> None:
    file = tmp_path / "tokens.toml"
    header, text = entry("ops")
    file.write_text(text)
    protection = protected(file)

    file.write_text(text + "[[token]\n")
    settle(protection)
    assert protection.gate.admit(CALLER, header)
    assert [*protection.problems()] == [TOKENS_INVALID]

    file.write_text(text)
    settle(protection)
    assert protection.problems() == {}


@pytest.mark.parametrize("is_cut", [False, True])
def test_half_a_file_is_ignored(tmp_path: Path, is_cut: bool) -> None:
    """A file that is being written may be valid between two entries. A full disk
    leaves an empty one.
    """
    file = tmp_path / "tokens.toml"
    (first, first_entry), (second, second_entry) = entry("first"), entry("second")
    file.write_text(first_entry + second_entry)
    protection = protected(file)

    file.write_text("" if is_cut else first_entry)
    protection.look()
    assert protection.gate.admit(CALLER, second)

    if is_cut:
        settle(protection)
        assert [*protection.problems()] == [TOKENS_INVALID]
    file.write_text(first_entry + second_entry)
    settle(protection)
    assert protection.gate.admit(CALLER, first)
    assert protection.gate.admit(CALLER, second)


def test_a_file_with_only_a_comment_refuses_every_request(tmp_path: Path) -> None:
    file = tmp_path / "tokens.toml"
    header, text = entry("ops")
    file.write_text(text)
    protection = protected(file)

    file.write_text("# closed")
    settle(protection)

    with pytest.raises(UnknownToken):
        protection.gate.admit(CALLER, header)


def test_an_expiring_certificate_is_reported_until_it_is_replaced(
    tmp_path: Path,
) -> None:
    authority = Authority(tmp_path)
    tls = authority.issue("http", left=-DAY / 2)
    files = TlsConfig(cert_file=str(tls.cert_file), key_file=str(tls.key_file))
    protection = Protection(msgspec.structs.replace(Config(), tls=files))

    def problems() -> tuple[str, ...]:
        settle(protection)
        protection.expiry.look(time.time())
        return tuple(protection.problems())

    assert problems() == ("http_certificate_ends",)
    tls.cert_file.write_bytes(authority.issue("other").cert_file.read_bytes())
    assert problems() == (TLS_INVALID, "http_certificate_ends")
    authority.issue("http")
    assert problems() == ()


@pytest.mark.parametrize(
    ("made", "reason"),
    [
        ({"left": -DAY / 2}, "certificate has expired"),
        ({"since": -DAY / 2}, "certificate is not yet valid"),
        ({"dns": ("other.example",)}, "certificate is not valid for 'host1'"),
        ({"foreign": True}, "unable to get local issuer certificate"),
    ],
)
@pytest.mark.slow
def test_a_certificate_that_clients_would_refuse_does_not_replace_a_good_one(
    tmp_path: Path, made: dict[str, Any], reason: str
) -> None:
    """The authority stands beside it, where the command line finds it, too."""
    authority = Authority(tmp_path)
    foreign = Authority(tmp_path, "foreign") if made.pop("foreign", False) else None
    names = ("host1",)
    protection = serving(authority.issue("http", dns=names))

    (foreign or authority).issue("http", **{"dns": names} | made)
    settle(protection)
    assert [*protection.problems()] == [TLS_INVALID]
    assert reason in protection.problems()[TLS_INVALID]

    authority.issue("http", dns=names)
    settle(protection)
    assert protection.problems() == {}


def test_a_name_that_was_never_in_the_certificate_is_not_missed(tmp_path: Path) -> None:
    """Clients come by the name of a load balancer."""
    authority = Authority(tmp_path)
    protection = serving(authority.issue("http", dns=("balancer",)))
    before = protection.certificates

    authority.issue("http", dns=("balancer",))
    with capture_logs() as lines:
        settle(protection)

    assert before is not None
    assert protection.problems() == {}
    assert [line["event"] for line in lines] == [
        "Clients may refuse the certificate",
        "Files read again",
    ]
    assert "not valid for 'host1'" in lines[0]["name"]


def serving(tls: Tls) -> Protection:
    """Return the protection of a replica with this certificate, at ``host1``."""
    files = TlsConfig(cert_file=str(tls.cert_file), key_file=str(tls.key_file))
    cluster = ClusterSettings(advertise="https://host1:8100")
    config = msgspec.structs.replace(Config(), tls=files, cluster=cluster)
    return Protection(config)


def test_a_missing_file_of_tokens_prevents_the_start(tmp_path: Path) -> None:
    with pytest.raises(ValueError, match="No such file"):
        protected(tmp_path / "missing.toml")


@pytest.mark.parametrize(
    ("host", "has_tokens", "warned"),
    [
        ("0.0.0.0", False, "Every client that reaches this port"),
        ("0.0.0.0", True, "Tokens are not encrypted"),
        ("127.0.0.1", False, ""),
        ("127.0.0.1", True, ""),
    ],
)
def test_an_unprotected_port_causes_a_warning(
    tmp_path: Path, host: str, has_tokens: bool, warned: str
) -> None:
    file = tmp_path / "tokens.toml"
    file.write_text(entry("ops")[1])
    protection = protected(file) if has_tokens else Protection(Config())

    with capture_logs() as lines:
        protection.warn_if_open(Address(host, 8100))

    assert [line["event"].startswith(warned) for line in lines] == [True] * bool(warned)
