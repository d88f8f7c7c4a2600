"""Copies the version from pyproject.toml into other files; `make version` calls it.

Helm, kustomize and docker read their files straight from a clone, and users paste the
manual's commands. So these hold the number itself.
"""

import re
import sys
import tomllib
from pathlib import Path

TOP = Path(__file__).resolve().parents[1]
NUMBER = r"\d+\.\d+\.\d+"
VERSION: str = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]["version"]

IMAGE = r"service-registry(?::|,?\s+(?:tag|newTag): )"
# Files, and the text in front of each copy. Notes such as "since 0.3.0" are no copies.
COPIES = {
    "deploy/Dockerfile": r'image\.version="',
    "k8s/chart/Chart.yaml": r"\n(?:version|appVersion): ",
    "k8s/chart/values.yaml": IMAGE,
    "k8s/**/kustomization.yaml": IMAGE,
    "docs/examples/*.yaml": IMAGE,
    "docs/operations/*.md": rf"{IMAGE}|raft_service_registry-",
}


def changes(version: str) -> dict[Path, str]:
    """Return the new text of each file that has a copy of another version."""
    changed = {}
    for files, prefix in COPIES.items():
        for file in sorted(TOP.glob(files)):
            old = file.read_text(encoding="utf-8")
            new = re.sub(f"({prefix}){NUMBER}", rf"\g<1>{version}", old)
            if new != old:
                changed[file] = new
    return changed


if __name__ == "__main__":
    if not re.fullmatch(NUMBER, VERSION):
        # Helm and pip spell pre-releases differently.
        sys.exit(f"make: pyproject.toml needs a version like 1.2.3, not {VERSION}")
    for path, text in changes(VERSION).items():
        path.write_text(text, encoding="utf-8")
        sys.stdout.write(f"Wrote {VERSION} into {path.relative_to(TOP)}\n")
