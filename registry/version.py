"""Which version of the registry this is, as it was installed."""

from importlib.metadata import PackageNotFoundError
from importlib.metadata import version as installed

DISTRIBUTION = "raft-service-registry"


def _version() -> str:
    try:
        return installed(DISTRIBUTION)
    except PackageNotFoundError:
        return "unknown (not installed)"


VERSION = _version()
