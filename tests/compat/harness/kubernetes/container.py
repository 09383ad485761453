"""A pod's container, run in namespaces with the user, mounts and arguments of its spec."""

import contextlib
import http.client
import os
import re
import subprocess
import time
from pathlib import Path
from signal import SIGTERM

from ..containers import Image
from ..paths import binaries
from ..process import Child, Failure, check, run
from .control_plane import CORE, NAMESPACE, ControlPlane
from .network import Host, etc_files, get
from .secret_volume import SecretVolume
from .tools import Json

START = """
    set -e
    root="$1" programs="$2" user="$3"
    shift 3
    mount --bind "$root" "$root"
    mount --rbind /usr "$root/usr"
    mount --rbind /dev "$root/dev"
    mount -t proc proc "$root/proc"
    mount --bind "$programs" "$root/opt/raftmq/lib"
    while [ "$1" != -- ]; do
        mount --bind "$1" "$root$2"
        shift 2
    done
    shift
    mount -o remount,bind,ro "$root"
    echo @started
    exec setpriv --no-new-privs chroot --userspec="$user" --groups= "$root" "$@"
"""


class Container:
    """One run of the container. Its root directory is read-only."""

    def __init__(self, api: ControlPlane, pod: Json, host: Host, root: Path):
        (self.spec,) = pod["spec"]["containers"]
        self._host = host
        self.secret_volumes: list[SecretVolume] = []
        security = pod["spec"]["securityContext"]
        self._user = security["runAsUser"], security["runAsGroup"]
        image = Image()
        image.unpack(root)
        for name, text in etc_files(NAMESPACE).items():
            (root / "etc" / name).write_text(text)
        (root / "etc/alternatives").mkdir()
        (root / "etc/alternatives/awk").symlink_to("/usr/bin/mawk")
        env = {}
        for entry in self.spec.get("env", []):
            if "valueFrom" in entry:
                section, field = entry["valueFrom"]["fieldRef"]["fieldPath"].split(".")
                entry = {**entry, "value": pod[section][field]}
            env[entry["name"]] = entry["value"]
        self._env = ["/usr/bin/env", "-i", f"--chdir={image.said['WORKDIR']}", *image.env]
        self._env += [f"{name}={value}" for name, value in env.items()]
        command = [
            re.sub(r"\$\((\w+)\)", lambda name: env.get(name[1], name[0]), word)
            for word in [*self.spec.get("command", image.entrypoint), *self.spec["args"]]
        ]
        mounts = self._mounts(api, pod, root)
        space = [*host.enter, "unshare", "--mount", "--pid", "--fork"]
        start = ["sh", "-c", START, "sh", root, binaries(), "{}:{}".format(*self._user), *mounts]
        words = [*space, *start, "--", *self._env, *command]
        self.child = Child(root.name, words, root.parent / f"{root.name}.log")
        self.child.wait_for(lambda child: child.of("started"), 60, "its mounts")
        self._pid = run(["pgrep", "-P", self.child.pid]).stdout.strip()

    def _mounts(self, api: ControlPlane, pod: Json, root: Path) -> list[object]:
        """Writes ConfigMaps and Secrets into the root; returns sources and targets of the rest."""
        volumes = {volume["name"]: volume for volume in pod["spec"].get("volumes", [])}
        mounts: list[object] = []
        for mount in self.spec.get("volumeMounts", []):
            volume, target = volumes[mount["name"]], root / mount["mountPath"].strip("/")
            target.mkdir(parents=True, exist_ok=True)
            if "configMap" in volume:
                files = api.call("GET", f"{CORE}/configmaps/{volume['configMap']['name']}")["data"]
                for name, text in files.items():
                    (target / name).write_text(text, encoding="utf-8")
                continue
            if "projected" in volume:
                check("subPath" not in mount, f"{mount} would not follow its Secrets")
                owner = pod["spec"]["securityContext"].get("fsGroup", 0)
                self.secret_volumes.append(SecretVolume(api, volume["projected"], target, owner))
                continue
            if "emptyDir" in volume:
                target.chmod(0o777)
                mounts += [target, mount["mountPath"]]
                continue
            claim = volume["persistentVolumeClaim"]["claimName"]
            name = api.call("GET", f"{CORE}/persistentvolumeclaims/{claim}")["spec"]["volumeName"]
            spec = api.call("GET", f"/api/v1/persistentvolumes/{name}")["spec"]
            source = Path(spec["hostPath"]["path"])
            # A new file system belongs to root, and only fsGroup makes it writable.
            (source / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
            if group := pod["spec"]["securityContext"].get("fsGroup"):
                os.chown(source, 0, group)
                source.chmod(0o2775)
            mounts += [source, mount["mountPath"]]
        return mounts

    def execute(self, *command: str, seconds: float = 60) -> subprocess.CompletedProcess[str]:
        """As `kubectl exec`."""
        user, group = self._user
        enter = ["nsenter", "-t", self._pid, "--all", "--root", "-S", user, "-G", group]
        return run([*enter, *self._env, *command], seconds)

    def passes(self, probe: Json) -> bool:
        seconds = probe["timeoutSeconds"]
        with contextlib.suppress(OSError, Failure, http.client.HTTPException):
            if "exec" in probe:
                return self.execute(*probe["exec"]["command"], seconds=seconds).returncode == 0
            ports = {port["name"]: port["containerPort"] for port in self.spec["ports"]}
            request = probe["httpGet"]
            get(self._host.address, ports[request["port"]], request["path"], seconds)
            return True
        return False

    def stop(self, seconds: float) -> int:
        """Runs the preStop hook and sends SIGTERM. Fails if the process outlasts `seconds`."""
        if self.child.running():
            if hook := self.spec.get("lifecycle", {}).get("preStop"):
                began = time.monotonic()
                self.execute(*hook["exec"]["command"], seconds=seconds)
                seconds -= time.monotonic() - began
            self.signal(SIGTERM)
        return self.child.wait(seconds)

    def signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(int(self._pid), number)
