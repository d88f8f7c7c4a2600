"""Claims and secrets as volumes of the docker engine."""

import json
from collections.abc import Mapping
from itertools import count
from pathlib import PurePath
from typing import Any

from tests.k8s.manifests import Document, secret_files
from tests.programs.chaos.beds import container_engine as engine

# Gives each volume to fsGroup, and its files. None: it is a disk, and keeps its own.
_WRITE = """
import json, os, sys
group, volumes = json.loads(sys.argv[1])
for top, files in volumes.items():
    os.chown(top, 0, group)
    os.chmod(top, 0o2770)
    if files is None:
        continue
    for folder, _, names in os.walk(top):
        for name in names:
            if os.path.relpath(os.path.join(folder, name), top) not in files:
                os.remove(os.path.join(folder, name))
    for path, text in files.items():
        path = os.path.join(top, path)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path + ".new", "w") as file:
            file.write(text)
        os.chown(path + ".new", 0, group)
        os.chmod(path + ".new", 0o440)
        os.replace(path + ".new", path)
"""


class Volumes:
    """Makes the volumes that pods mount, and keeps those with secrets up to date."""

    def __init__(self, client: Any, run: str, group: int) -> None:
        """``group``: fsGroup."""
        self._client = client
        self._run = run
        self._group = group
        self._secrets: dict[str, Mapping[str, str]] = {}
        # By claim, the engine's volume. One that was deleted leaves no trace.
        self._claims: dict[str, str] = {}
        # Volumes of pods with secrets, and the engine's volume of each.
        self._shown: list[tuple[Document, str]] = []
        self._numbers = count(1)

    def claim(self, claim: str) -> str:
        """Return the engine's volume of a claim, made now if there is none."""
        if claim not in self._claims:
            name = f"{self._run}-{claim}-{next(self._numbers)}"
            self._write({name: None})
            self._claims[claim] = name
        return self._claims[claim]

    def delete_claim(self, claim: str) -> bool:
        """Delete a claim with its data; False if there is none."""
        name = self._claims.pop(claim, None)
        if name is not None:
            self._client.volumes.get(name).remove()
        return name is not None

    def rename_claim(self, old: str, new: str) -> None:
        """Give the data of a claim to another one, which must not exist."""
        assert new not in self._claims
        self._claims[new] = self._claims.pop(old)

    def create_secret(self, name: str, files: Mapping[str, str]) -> None:
        """Create or replace a secret. Pods that mount it see it at once."""
        self._secrets[name] = files
        self._refresh()

    def delete_secret(self, name: str) -> None:
        """Delete a secret. Its files vanish where it is optional."""
        del self._secrets[name]
        self._refresh()

    def show(self, volume: Document) -> str:
        """Return the engine's volume with the secrets that a pod's volume names."""
        for known, name in self._shown:
            if known == volume:
                return name
        files = self._files(volume)
        assert files is not None, f"a secret is missing: {volume}"
        name = f"{self._run}-secrets-{next(self._numbers)}"
        self._write({name: files})
        self._shown.append((volume, name))
        return name

    def _refresh(self) -> None:
        found = {name: self._files(volume) for volume, name in self._shown}
        # If a secret is missing that is not optional, the kubelet changes nothing.
        self._write({name: files for name, files in found.items() if files is not None})

    def _files(self, volume: Document) -> dict[str, str] | None:
        """Return the files by path; None if a secret is missing."""
        found: dict[str, str] = {}
        for secret, path, is_optional in secret_files(volume):
            keys = self._secrets.get(secret)
            if keys is None and not is_optional:
                return None
            for key, text in (keys or {}).items():
                if path is None or PurePath(path).name == key:
                    found[path or key] = text
        return found

    def _write(self, volumes: Mapping[str, Mapping[str, str] | None]) -> None:
        if not volumes:
            return
        binds, contents = {}, {}
        for number, (name, files) in enumerate(volumes.items()):
            self._client.volumes.create(name, labels=engine.labels(self._run))
            binds[name] = {"bind": f"/v/{number}", "mode": "rw"}
            contents[f"/v/{number}"] = files
        self._client.containers.run(
            engine.IMAGE,
            ["-c", _WRITE, json.dumps([self._group, contents])],
            entrypoint="python",
            user="root",
            volumes=binds,
            labels=engine.labels(self._run),
            network_mode="none",
            remove=True,
        )
