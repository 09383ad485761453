"""A projected volume of Secrets, with the layout and the updates of a kubelet's."""

import base64
import os
import shutil
import time
from pathlib import Path

from .control_plane import CORE, ControlPlane
from .tools import Json

POLL_SECONDS = 2


class SecretVolume:
    """Each top-level entry is a link through `..data`, which an update replaces atomically."""

    def __init__(self, api: ControlPlane, spec: Json, directory: Path, group: int) -> None:
        self._api, self._spec, self._directory, self._group = api, spec, directory, group
        self._files: dict[str, bytes] = {}
        self._due = 0.0
        self.poll()
        for name in {Path(path).parts[0] for path in self._files}:
            (directory / name).symlink_to(f"..data/{name}")

    def poll(self) -> None:
        if time.monotonic() < self._due:
            return
        self._due = time.monotonic() + POLL_SECONDS
        files: dict[str, bytes] = {}
        for secret in (source["secret"] for source in self._spec["sources"]):
            data = self._api.call("GET", f"{CORE}/secrets/{secret['name']}")["data"]
            files |= {item["path"]: base64.b64decode(data[item["key"]]) for item in secret["items"]}
        if files != self._files:
            self._files = files
            self._publish()

    def _publish(self) -> None:
        outdated = list(self._directory.glob("..[0-9]*"))
        version = self._directory / f"..{time.time_ns()}"
        for path, content in self._files.items():
            file = version / path
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(content)
            file.chmod(self._spec["defaultMode"])
            os.chown(file, 0, self._group)
        link = self._directory / "..data_tmp"
        link.symlink_to(version.name)
        link.rename(self._directory / "..data")
        for directory in outdated:
            shutil.rmtree(directory)
