"""Podman with storage of its own and RaftMQ's image, behind Docker's API."""

import contextlib
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .process import Child, check, run, wait_until

IMAGE = "localhost/raftmq:latest"
PATIENCE = 120
Json = dict[str, Any]


def succeed(*command: object, env: dict[str, str] | None = None, cwd: Path | None = None) -> str:
    done = run(list(command), 3600, env, cwd)
    check(done.returncode == 0, f"{command} exited with {done.returncode}:\n{done.stdout[-3000:]}")
    return str(done.stdout)


class Engine:
    def __init__(self, work: Path):
        self.work = work
        self.file = work / "compose.json"
        self.socket = work / "socket"
        # Podman's default limits are above those of many build machines.
        limits = '[containers]\ndefault_ulimits = ["nofile=4096:4096", "nproc=4096:4096"]\n'
        (work / "containers.conf").write_text(limits)
        self.env = {
            "DOCKER_HOST": f"unix://{self.socket}",
            "CONTAINERS_CONF": f"{work}/containers.conf",
            "COMPOSE_PROJECT_NAME": "raftmq-test",
        }
        self.podman = ["podman", "--log-level=error", "--root", f"{work}/storage"]
        self.podman += ["--runroot", "/run/raftmq-test"]

    def compose(self, *words: object) -> str:
        return succeed("docker-compose", "--file", self.file, *words, env=self.env)

    def up(self, **services: Json) -> None:
        """Starts these services. They can mount the volume `data`."""
        with_image = {name: {"image": IMAGE, **it} for name, it in services.items()}
        self.file.write_text(json.dumps({"services": with_image, "volumes": {"data": {}}}))
        self.compose("up", "--detach")

    def mount(self, content: str, target: str) -> str:
        """A `volumes` entry for a file with this content."""
        source = self.work / Path(target).name
        source.write_text(content)
        return f"{source}:{target}"

    def _call(self, verb: str, service: str, *words: str) -> str:
        label = f"label=com.docker.compose.service={service}"
        name = succeed(*self.podman, "ps", "--all", "--quiet", "--filter", label).strip()
        return succeed(*self.podman, verb, name, *words, env=self.env)

    def shell(self, service: str, script: str) -> str:
        return self._call("exec", service, "sh", "-ec", script)

    def wait_said(self, service: str, text: str) -> None:
        wait_until(lambda: text in self._call("logs", service), PATIENCE, f"{service}: {text}", 1)


@contextlib.contextmanager
def running(work: Path, archive: Path) -> Iterator[Engine]:
    engine = Engine(work)
    loaded = succeed(*engine.podman, "load", "--quiet", "--input", archive).split()[-1]
    succeed(*engine.podman, "tag", loaded, IMAGE)
    serve = [*engine.podman, "system", "service", "--time=0", engine.env["DOCKER_HOST"]]
    with Child("podman", serve, work / "podman.log", engine.env) as service:
        wait_until(engine.socket.exists, PATIENCE, "Podman's socket")
        try:
            yield engine
        finally:
            if engine.file.exists():
                (work / "services.log").write_text(engine.compose("logs", "--no-color"))
                engine.compose("down", "--volumes", "--timeout", 0)
            run([*engine.podman, "rm", "--all", "--force", "--time=0"])
            service.terminate()
            run(["umount", "--lazy", work / "storage/overlay"])
