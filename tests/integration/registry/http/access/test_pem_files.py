"""Files with certificates that OpenSSL cannot read, or reads only in part."""

import ssl
from pathlib import Path

import pytest

from bench.launchers.certificates import Authority
from cluster.errors import ConfigError
from cluster.transport.tls import server_context
from registry.http.access.certificates import Certificates, TlsFiles
from registry.support.parsing.pem_files import CERTIFICATE, KEY, require_pem


@pytest.fixture
def authority(tmp_path: Path) -> Path:
    """Return the file of a certificate."""
    return Authority(tmp_path).ca_file


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le"])
def test_an_encoding_that_openssl_misreads_is_named(
    authority: Path, encoding: str
) -> None:
    text = authority.read_text()
    require_pem(authority, CERTIFICATE)
    authority.write_bytes((text + text).encode(encoding))

    with pytest.raises(ValueError, match="save it as UTF-8 without one"):
        require_pem(authority, CERTIFICATE)


def test_binary_and_other_contents_are_named(authority: Path) -> None:
    with pytest.raises(ValueError, match="holds CERTIFICATE, and no PRIVATE KEY"):
        require_pem(authority, KEY)
    text = authority.read_text()
    authority.write_bytes(ssl.PEM_cert_to_DER_cert(text))
    with pytest.raises(ValueError, match="is binary: convert it to PEM"):
        require_pem(authority, CERTIFICATE)
    authority.write_text("")
    with pytest.raises(ValueError, match="holds no CERTIFICATE"):
        require_pem(authority, CERTIFICATE)


@pytest.mark.parametrize("before", [b"\xef\xbb\xbf", b"\xef\xbb\xbf# ours\n"])
def test_bundle_with_a_mark_is_usable_by_what_openssl_finds_in_it(
    tmp_path: Path, before: bytes
) -> None:
    """Version 0.1.0 started with it, both for clients and for links."""
    one, two = Authority(tmp_path, "one"), Authority(tmp_path, "two")
    pems = one.ca_file.read_bytes(), two.ca_file.read_bytes()
    made = two.issue("server", dns=("a",))
    two.ca_file.write_bytes(before + b"".join(pems))

    files = TlsFiles(str(made.cert_file), str(made.key_file), str(two.ca_file))
    of_http = Certificates(files, are_clients_known_otherwise=False)
    assert of_http.context.newest.get_ca_certs()
    assert server_context(made, "a").get_ca_certs()
    two.ca_file.write_bytes(b"\xef\xbb\xbf" + pems[1])
    with pytest.raises(ValueError, match="byte-order mark"):
        Certificates(files, are_clients_known_otherwise=False)
    with pytest.raises(ConfigError, match="byte-order mark"):
        server_context(made, "a")
