"""Explains why OpenSSL cannot read a file with certificates or a private key.

OpenSSL's own messages name neither the cause nor the remedy. OpenSSL also silently
skips a certificate that follows a byte-order mark, so that a bundle loses its first
authority.
"""

import codecs
import re
from pathlib import Path

from registry.support.parsing.streams import read_at_most

MAX_FILE_BYTES = 16 * 1024 * 1024
CERTIFICATE = "CERTIFICATE"
KEY = "PRIVATE KEY"
_HIDDEN = codecs.BOM_UTF8 + b"-----BEGIN"
_BEGIN = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----")
# The start of an ASN.1 SEQUENCE. Certificates, private keys and PKCS #12 files begin
# with it if they are in binary (DER) form.
_BINARY = b"\x30\x82"


def require_pem(file: str | Path, kind: str, *, is_bundle: bool = False) -> None:
    """Raise ValueError with the cause if a file does not hold this kind of PEM block.

    If ``is_bundle`` is True, a byte-order mark is tolerated as long as OpenSSL still
    finds another block. The reason is compatibility: a replica that used to start with
    such a bundle must still start. Raises OSError if the file cannot be read.
    """
    with Path(file).open("rb") as source:
        content = read_at_most(source.read, MAX_FILE_BYTES)
    if content.startswith(_BINARY):
        raise ValueError("is binary: convert it to PEM, for example with `openssl`")
    is_hidden = content.startswith(_HIDDEN)
    if is_hidden and is_bundle:
        is_hidden = len(_BEGIN.findall(content)) == 1
    if is_hidden or b"\0" in content[:4]:
        raise ValueError(
            "is UTF-16 or has a byte-order mark, which OpenSSL cannot read: save it as"
            " UTF-8 without one"
        )
    found = {each.decode() for each in _BEGIN.findall(content)}
    if not any(each.endswith(kind) for each in found):
        held = (
            f"{', '.join(sorted(found)[:3])}, and no {kind}" if found else f"no {kind}"
        )
        raise ValueError(f"holds {held}")
