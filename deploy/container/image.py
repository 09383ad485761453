#!/usr/bin/env python3
"""Writes an OCI archive with an image for each archive that package.sh has put into a directory.
Each architecture also gets an archive of its own, which every version of `docker load` accepts.

The base is unpacked from Debian's packages by mmdebstrap. No program of the image is run, so this
needs neither a container engine nor an emulator.
"""

import argparse
import gzip
import hashlib
import json
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
ARCHITECTURES = {"x86_64": "amd64", "aarch64": "arm64"}
PACKAGES = (
    "base-files,bash,ca-certificates,coreutils,dash,diffutils,findutils,grep,gzip,hostname,"
    "libc-bin,libstdc++6,mawk,procps,sed,tar,tzdata,util-linux"
)
MEDIA = "application/vnd.oci.image"
TAG = "localhost/raftmq:{}"
UID = 900
Json = dict[str, Any]


def unpack_base(root: Path, architecture: str) -> None:
    # Vulnerability scanners find the packages' versions in this file.
    record = (
        'mkdir -p "$1/var/lib/dpkg"; for deb in "$1"/var/cache/apt/archives/*.deb; do '
        'dpkg-deb -f "$deb"; printf "Status: install ok installed\\n\\n"; done > "$1/packages"'
    )
    options = ["--quiet", "--mode=chrootless", "--skip=check/chrootless", "--variant=extract"]
    options += [f"--architectures={architecture}", f"--include={PACKAGES}"]
    options += [f"--extract-hook={record}"]
    subprocess.run(["mmdebstrap", *options, "bookworm", root], check=True)
    (root / "packages").replace(root / "var/lib/dpkg/status")
    for unused in ("var/cache/apt", "usr/share/locale", "usr/share/man", "usr/share/info"):
        shutil.rmtree(root / unused, ignore_errors=True)
    for of_this_host in ("etc/hostname", "etc/resolv.conf"):
        (root / of_this_host).unlink(missing_ok=True)
    # The rest is what the packages' installation scripts would do.
    authorities = sorted(root.glob("usr/share/ca-certificates/mozilla/*.crt"))
    bundle = b"\n".join(it.read_bytes() for it in authorities)
    (root / "etc/ssl/certs/ca-certificates.crt").write_bytes(bundle)
    (root / "usr/bin/awk").symlink_to("mawk")
    shutil.copy(root / "usr/share/libc-bin/nsswitch.conf", root / "etc")
    users = f"root:x:0:0::/root:/bin/bash\nraftmq:x:{UID}:{UID}::/var/lib/raftmq:/bin/false\n"
    (root / "etc/passwd").write_text(users)
    (root / "etc/group").write_text(f"root:x:0:\nraftmq:x:{UID}:\n")
    (root / "tmp").chmod(0o1777)


def unpack_product(root: Path, archive: Path) -> None:
    installation = root / "opt/raftmq"
    (installation / "container").mkdir(parents=True)
    subprocess.run(["tar", "-xzf", archive, "-C", installation, "--strip-components=1"], check=True)
    for script in HERE.glob("*.sh"):
        Path(shutil.copy(script, installation / "container")).chmod(0o755)
    subprocess.run([HERE / "layout.sh", root], check=True)


def settings() -> Json:
    """What the last stage of the Containerfile says of its containers."""
    stage = (HERE / "Containerfile").read_text().rpartition("\nFROM ")[2]

    def values(instruction: str) -> list[str]:
        return re.findall(rf"^{instruction} (.*)$", stage, re.M)

    return {
        "User": values("USER")[-1],
        "Env": values("ENV"),
        "WorkingDir": values("WORKDIR")[-1],
        "Entrypoint": json.loads(values("ENTRYPOINT")[-1]),
        "Volumes": {path: {} for path in values("VOLUME")},
        "ExposedPorts": {f"{port}/tcp": {} for port in values("EXPOSE")[-1].split()},
    }


def with_owner(member: tarfile.TarInfo) -> tarfile.TarInfo:
    is_data = re.fullmatch(r"\./(var/lib/raftmq|home/rocketmq(/\w+)?)", member.name)
    member.uid = member.gid = UID if is_data else 0
    member.uname = member.gname = ""
    return member


def digest(content: bytes) -> str:
    return f"sha256:{hashlib.sha256(content).hexdigest()}"


def add_blob(layout: Path, kind: str, content: bytes) -> Json:
    """Returns the blob's descriptor."""
    name = digest(content)
    (layout / "blobs" / name.replace(":", "/")).write_bytes(content)
    return {"mediaType": f"{MEDIA}.{kind}", "digest": name, "size": len(content)}


def add_document(layout: Path, kind: str, fields: Json) -> Json:
    document = {"schemaVersion": 2, "mediaType": f"{MEDIA}.{kind}", **fields}
    return add_blob(layout, kind, json.dumps(document).encode())


def add_image(layout: Path, archive: Path, architecture: str) -> Json:
    root = layout.with_name(architecture)
    unpack_base(root, architecture)
    unpack_product(root, archive)
    with tarfile.open(root.with_suffix(".tar"), "w") as files:
        files.add(root, ".", filter=with_owner)
    layer = root.with_suffix(".tar").read_bytes()
    platform = {"architecture": architecture, "os": "linux"}
    rootfs = {"type": "layers", "diff_ids": [digest(layer)]}
    history = [{"created_by": archive.name}]
    config = {**platform, "config": settings(), "rootfs": rootfs, "history": history}
    manifest = {
        "config": add_blob(layout, "config.v1+json", json.dumps(config).encode()),
        "layers": [add_blob(layout, "layer.v1.tar+gzip", gzip.compress(layer, 3))],
    }
    return add_document(layout, "manifest.v1+json", manifest) | {"platform": platform}


def blob_path(descriptor: Json) -> str:
    return f"blobs/{descriptor['digest'].replace(':', '/')}"


def pack(output: Path, layout: Path, top: Json, version: str, blobs: Sequence[str] = ()) -> None:
    """Writes an archive whose tag names `top`, with these blobs or else with all."""
    names = ("org.opencontainers.image.ref.name", "io.containerd.image.name")
    tagged = top | {"annotations": dict.fromkeys(names, TAG.format(version))}
    (layout / "index.json").write_text(json.dumps({"schemaVersion": 2, "manifests": [tagged]}))
    (layout / "oci-layout").write_text(json.dumps({"imageLayoutVersion": "1.0.0"}))
    documents = sorted(it.name for it in layout.iterdir() if it.is_file())
    with tarfile.open(output, "w") as files:
        for part in [*(blobs or ["blobs"]), *documents]:
            files.add(layout / part, part, filter=with_owner)


def write(output: Path, version: str, archives: dict[str, Path]) -> None:
    with tempfile.TemporaryDirectory() as work:
        # apt downloads as another user.
        Path(work).chmod(0o755)
        layout = Path(work) / "layout"
        (layout / "blobs/sha256").mkdir(parents=True)
        images = [add_image(layout, archive, name) for name, archive in archives.items()]
        index = add_document(layout, "index.v1+json", {"manifests": images})
        pack(output, layout, index, version)
        for image, archive in zip(images, archives.values(), strict=True):
            manifest = json.loads((layout / blob_path(image)).read_text())
            parts = [manifest["config"], *manifest["layers"]]
            # Docker's classic image store reads only this file, and has one architecture per tag.
            config, *layers = map(blob_path, parts)
            entry = {"Config": config, "RepoTags": [TAG.format(version)], "Layers": layers}
            (layout / "manifest.json").write_text(json.dumps([entry]))
            own = archive.with_name(archive.name.replace(".tar.gz", "-docker.tar"))
            pack(own, layout, image, version, [blob_path(image), config, *layers])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="the output of package.sh")
    directory = parser.parse_args().directory
    manifest = (HERE.parents[1] / "Cargo.toml").read_text()
    version = re.findall(r'^version = "(.*)"', manifest, re.M)[0]
    paths = {to: directory / f"raftmq-{version}-{it}.tar.gz" for it, to in ARCHITECTURES.items()}
    archives = {name: path for name, path in paths.items() if path.exists()}
    if not archives:
        sys.exit(f"image.py: {directory} has no archive of version {version}; run package.sh")
    if not shutil.which("mmdebstrap"):
        sys.exit("image.py: install mmdebstrap")
    os.umask(0o022)
    output = directory / f"raftmq-{version}-image.tar"
    write(output, version, archives)
    names = sorted(it.name for it in directory.glob("raftmq-*"))
    with (directory / "SHA256SUMS").open("w") as sums:
        subprocess.run(["sha256sum", *names], cwd=directory, stdout=sums, check=True)
    print(f"{output} has images for {' and '.join(archives)}")


if __name__ == "__main__":
    main()
