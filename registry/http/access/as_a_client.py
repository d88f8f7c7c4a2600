"""Checks the certificate of the HTTP port as a client does: by a handshake in memory.

We do not know which CAs the clients trust. Like the `registry` command, we use the
system's CAs or SSL_CERT_FILE, plus the CA file in the certificate's directory.
"""

import ssl
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from registry.support.outbound import client_tls

# cert-manager and docs/operations/security.md put the CA file next to the certificate,
# under one of these names.
AUTHORITIES = ("ca.crt", "ca.pem")


@dataclass(frozen=True, slots=True)
class Flaws:
    """What a client finds wrong with a certificate. An empty text means no flaw."""

    # Why the certificate itself is invalid: it has expired, is not valid yet, or is not
    # meant for a server. Such a flaw can also be in an issuer's certificate in the same
    # file.
    itself: str
    # Why the certificate does not match the host name that this replica advertises.
    name: str
    authority: str

    def worse_than(self, former: Flaws) -> str:
        """Return the flaws that the former certificate did not have.

        A flaw that both have may be intentional: clients may trust another CA, or
        connect through the name of a load balancer. If the former certificate was
        itself invalid, any replacement is acceptable, so this returns "".
        """
        if former.itself:
            return ""
        pairs = (
            (self.itself, ""),
            (self.name, former.name),
            (self.authority, former.authority),
        )
        return "; ".join(ours for ours, theirs in pairs if ours and not theirs)


NO_FLAWS = Flaws("", "", "")


def flaws_of(
    serving: ssl.SSLContext, cert_file: Path, content: str, host: str
) -> Flaws:
    """Return what a client of ``host`` finds wrong with the certificate that we serve.

    ``content`` is the text of ``cert_file`` at the time it was loaded. An empty host is
    not checked.
    """
    served = client_tls.verifying(pem=content)
    served.check_hostname = False
    if itself := _refusal(serving, served):
        return Flaws(itself, "", "")
    served.check_hostname = bool(host)
    name = _refusal(serving, served, host) if host else ""
    authority = _refusal(serving, _default_trust(cert_file))
    where = f"among the system's, nor in {' or '.join(AUTHORITIES)} beside it"
    return Flaws("", name, authority and f"its authority is not {where} ({authority})")


def _default_trust(cert_file: Path) -> ssl.SSLContext:
    context = client_tls.verifying()
    context.check_hostname = False
    for file in map(cert_file.with_name, AUTHORITIES):
        with suppress(OSError):  # The file is absent if the CA is a public one.
            context.load_verify_locations(file)
    return context


def _refusal(serving: ssl.SSLContext, trust: ssl.SSLContext, host: str = "") -> str:
    """Return why a client that uses ``trust`` refuses our certificate, or ""."""
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    server = serving.wrap_bio(to_server, to_client, server_side=True)
    client = trust.wrap_bio(to_client, to_server, server_hostname=host or None)
    try:
        for side in (client, server, client):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
    except ssl.SSLCertVerificationError as error:
        return error.verify_message
    return ""
