"""The settings that Traefik needs in every test."""

from pathlib import Path

import yaml

from bench.launchers.certificates import Authority

OFFLINE = {"global": {"checkNewVersion": False, "sendAnonymousUsage": False}}


def default_certificate(folder: Path) -> dict[str, str]:
    """Return the settings of a file provider that gives Traefik a certificate.

    Without one it generates an RSA key at each change, even if it serves no TLS. On a
    busy machine that takes more than the second that is measured here.
    """
    authority = Authority(folder)
    files = {"certFile": str(authority.ca_file), "keyFile": str(authority.write_key())}
    stores = {"default": {"defaultCertificate": files}}
    (folder / "tls.yaml").write_text(yaml.safe_dump({"tls": {"stores": stores}}))
    return {"filename": str(folder / "tls.yaml")}
