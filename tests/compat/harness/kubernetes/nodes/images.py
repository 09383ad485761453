"""The images that each node has from its start, because none can be pulled."""

import hashlib
import io
import json
import platform
import re
import shutil
import tarfile
from pathlib import Path

from ..tools import Json, must

MEDIA = "application/vnd.oci.image"
CURRENT = "localhost/raftmq:test"
RELEASED = "localhost/raftmq:0.9.0"
PAUSE = "localhost/pause:1"
HAPROXY = "localhost/haproxy:1"


def _tar(files: dict[str, bytes]) -> bytes:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w") as archive:
        for name, data in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.mode = len(data), 0o755
            archive.addfile(member, io.BytesIO(data))
    return content.getvalue()


def _haproxy() -> bytes:
    """A layer with this machine's HAProxy and its libraries."""
    program = str(shutil.which("haproxy"))
    paths = [program, *re.findall(r"=> (/\S+)", must("ldd", program))]
    return _tar({path.lstrip("/"): Path(path).read_bytes() for path in paths})


def write(output: Path, product: Path, programs: dict[str, list[Path]]) -> None:
    """Derives from the product's image: pause, HAProxy, and one for each set of binaries."""
    files = {"oci-layout": b'{"imageLayoutVersion": "1.0.0"}'}

    def read(name: str) -> bytes:
        with tarfile.open(product) as archive:
            file = archive.extractfile(name.replace("sha256:", "blobs/sha256/"))
            assert file
            return file.read()

    def add(kind: str, data: bytes) -> Json:
        digest = hashlib.sha256(data).hexdigest()
        files[f"blobs/sha256/{digest}"] = data
        return {"mediaType": f"{MEDIA}.{kind}", "digest": f"sha256:{digest}", "size": len(data)}

    (index,) = json.loads(read("index.json"))["manifests"]
    native = "amd64" if platform.machine() == "x86_64" else "arm64"
    images = json.loads(read(index["digest"]))["manifests"]
    (image,) = (it for it in images if it["platform"]["architecture"] == native)
    manifest = json.loads(read(image["digest"]))
    base = [add("layer.v1.tar+gzip", read(layer["digest"])) for layer in manifest["layers"]]

    def derive(name: str, layers: list[Json], **settings: object) -> Json:
        config = json.loads(read(manifest["config"]["digest"]))
        config["config"] |= settings
        config["rootfs"]["diff_ids"] += [layer["digest"] for layer in layers]
        described = add("config.v1+json", json.dumps(config).encode())
        derived = json.dumps({**manifest, "config": described, "layers": base + layers}).encode()
        annotations = {"io.containerd.image.name": name}
        return add("manifest.v1+json", derived) | {"annotations": annotations}

    derived = [derive(PAUSE, [], Entrypoint=["sleep", "infinity"])]
    derived.append(derive(HAPROXY, [add("layer.v1.tar", _haproxy())]))
    for name, binaries in programs.items():
        layer = _tar({f"opt/raftmq/lib/{it.name}": it.read_bytes() for it in binaries})
        derived.append(derive(name, [add("layer.v1.tar", layer)]))
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": derived}).encode()
    output.write_bytes(_tar(files))
