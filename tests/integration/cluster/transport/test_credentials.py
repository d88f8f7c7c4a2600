"""Keys and certificates are those that the files hold at each handshake."""

import os
import shutil
from pathlib import Path

import pytest

from bench.launchers.certificates import Authority
from cluster.errors import ConfigError
from cluster.transport import credentials
from cluster.transport.credentials import CERTIFICATE, KEY, Credentials
from cluster.transport.keys import SharedKey, generate_key, read_key_file
from cluster.transport.settings import NoSecurity, Security, SharedKeys, Tls, TlsAndKey


def write(path: Path, text: str) -> None:
    """Replace a file, as the careful do."""
    beside = path.with_suffix(".new")
    beside.write_text(text)
    beside.chmod(0o600)
    beside.replace(path)


class Held(Credentials):
    """The credentials of replica ``a``, and what it reported."""

    def __init__(self, security: Security | TlsAndKey) -> None:
        self.problems: list[str] = []
        self.reported: list[tuple[str, ...]] = []
        super().__init__(security, "a", self._heard)

    def _heard(self, trouble: str, names: tuple[str, ...]) -> None:
        self.problems.append(trouble)
        self.reported.append(names)

    @property
    def key(self) -> SharedKeys:
        """The keys in force, once peers accept what the file holds."""
        self.look().settle(KEY)
        (way,) = self.ways()
        assert isinstance(way.security, SharedKeys)
        return way.security


def both(folder: Path) -> tuple[TlsAndKey, Authority]:
    """Return settings with certificates and a key; all files exist."""
    authority = Authority(folder)
    write(folder / "raft.key", generate_key())
    return TlsAndKey(authority.issue("a", dns=("a",)), folder / "raft.key"), authority


def remove(tls: Tls) -> None:
    """Remove all files of a certificate."""
    for file in (tls.cert_file, tls.key_file, tls.ca_file):
        file.unlink()


def test_a_changed_key_file_is_read_again(tmp_path: Path) -> None:
    file = tmp_path / "raft.key"
    write(file, generate_key())
    held = Held(SharedKeys(read_key_file(file), file))
    before = held.key
    write(file, generate_key())
    after = held.key
    held.look()

    assert after != before
    assert after.keys == read_key_file(file)
    assert held.problems == [""]


def test_an_invalid_file_leaves_the_last_valid_one_in_use(tmp_path: Path) -> None:
    file = tmp_path / "raft.key"
    write(file, generate_key())
    held = Held(SharedKeys(read_key_file(file), file))
    good = held.key
    write(file, "srk1:half")
    assert held.key == good
    file.unlink()
    assert held.key == good
    write(file, generate_key())

    assert held.key != good
    assert [bool(trouble) for trouble in held.problems] == [True, True, False]


def test_a_file_corrected_while_it_is_read_leaves_no_trouble(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last report is about the last content: `/health` and the doctor keep it."""
    file = tmp_path / "raft.key"
    write(file, generate_key())
    held = Held(SharedKeys(read_key_file(file), file))

    def read_then_corrected(path: Path, prefix: str) -> tuple[SharedKey, ...]:
        monkeypatch.undo()
        try:
            return read_key_file(path, prefix)
        finally:
            write(file, generate_key())

    monkeypatch.setattr(credentials, "read_key_file", read_then_corrected)
    write(file, "srk1:half")
    held.look()
    held.look()

    assert [bool(trouble) for trouble in held.problems] == [True, False]


def test_an_exposed_key_file_is_used_once_it_is_private(tmp_path: Path) -> None:
    file = tmp_path / "raft.key"
    write(file, generate_key())
    held = Held(SharedKeys(read_key_file(file), file))
    good = held.key
    file.write_text(generate_key())
    file.chmod(0o644)
    assert held.key == good
    file.chmod(0o600)

    assert held.key != good


def test_a_renewed_certificate_needs_its_key(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    tls = authority.issue("a", dns=("a",))
    held = Held(tls)
    before = held.incoming(is_tls=True)
    assert held.incoming(is_tls=True) == before
    new = authority.issue("renewed", dns=("a",))
    os.replace(new.cert_file, tls.cert_file)
    assert held.incoming(is_tls=True) == before
    os.replace(new.key_file, tls.key_file)
    assert held.incoming(is_tls=True) == before
    held.settle(CERTIFICATE)

    assert held.incoming(is_tls=True) != before
    assert [bool(trouble) for trouble in held.problems] == [True, False]


def test_without_files_nothing_is_read() -> None:
    held = Held(NoSecurity())

    assert held.incoming(is_tls=True) is None
    assert held.accepts() == ()
    assert held.problems == []


def test_certificates_come_before_the_key(tmp_path: Path) -> None:
    security, _ = both(tmp_path)
    held = Held(security)

    assert held.accepts() == ("certificate", "key")
    assert [way.context is not None for way in held.ways()] == [True, False]


@pytest.mark.parametrize("missing", ["key", "certificate"])
def test_missing_files_count_as_not_configured(tmp_path: Path, missing: str) -> None:
    security, _ = both(tmp_path)
    if missing == "key":
        security.key_file.unlink()
    else:
        remove(security.tls)
    held = Held(security)

    assert held.accepts() == (("certificate",) if missing == "key" else ("key",))
    assert held.incoming(is_tls=missing != "key") is None


def test_a_file_that_exists_and_is_wrong_is_refused_at_the_start(
    tmp_path: Path,
) -> None:
    security, _ = both(tmp_path)
    shutil.copy(security.tls.ca_file, tmp_path / "kept")
    security.tls.ca_file.unlink()
    with pytest.raises(ConfigError, match=r"CA file .* cannot be read"):
        Held(security)
    shutil.copy(tmp_path / "kept", security.tls.ca_file)
    write(security.key_file, "srk1:half")
    with pytest.raises(ConfigError, match="the key has"):
        Held(security)
    security.key_file.unlink()
    remove(security.tls)
    with pytest.raises(ConfigError, match=r"neither key file .* `registry keygen`"):
        Held(security)


def test_deleting_the_key_file_ends_its_use(tmp_path: Path) -> None:
    security, _ = both(tmp_path)
    held = Held(security)
    security.key_file.unlink()

    assert held.incoming(is_tls=False) is None
    assert held.accepts() == ("certificate",)
    assert (held.problems, held.reported) == ([""], [("certificate",)])
    write(security.key_file, generate_key())
    assert held.accepts() == ("certificate", "key")


def test_certificates_are_used_as_soon_as_all_files_are_there(tmp_path: Path) -> None:
    security, authority = both(tmp_path)
    kept = tmp_path / "kept"
    kept.mkdir()
    for file in (security.tls.cert_file, security.tls.key_file, authority.ca_file):
        shutil.move(file, kept)
    held = Held(security)
    for file in sorted(kept.iterdir()):
        assert held.accepts() == ("key",)
        shutil.move(file, tmp_path)

    assert held.accepts() == ("certificate", "key")
    assert [bool(trouble) for trouble in held.problems] == [True, True, False]


def test_certificates_that_vanish_stay_in_use(tmp_path: Path) -> None:
    """A replica that fell back to the key would be refused by those without it."""
    security, _ = both(tmp_path)
    held = Held(security)
    remove(security.tls)

    assert held.accepts() == ("certificate", "key")
    assert "stay in use until a restart" in held.problems[0]
