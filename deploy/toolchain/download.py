"""Unpacks pinned packages from conda-forge: `download.py LIST NAME DIRECTORY`.

`CONDA_CHANNEL_ALIAS` selects a mirror, as it does for conda.
"""

import asyncio
import hashlib
import os
import sys
from pathlib import Path

from rattler import Channel, ChannelConfig, Client
from rattler.package_streaming import download_bytes, extract

# The largest package has 90 MB.
TIMEOUT_SECONDS = 600


async def unpack(file: str, checksum: str, directory: Path) -> None:
    mirror = os.environ.get("CONDA_CHANNEL_ALIAS", "").rstrip("/")
    channel = Channel("conda-forge", ChannelConfig(f"{mirror}/") if mirror else None)
    url = channel.base_url + file
    print(f"downloading {file}", flush=True)
    content = await download_bytes(Client(timeout=TIMEOUT_SECONDS), url)
    # Nothing is written before this check.
    if (found := hashlib.sha256(content).hexdigest()) != checksum:
        raise ValueError(f"its SHA-256 is {found}, and has to be {checksum}")
    archive = directory / Path(file).name
    archive.write_bytes(content)
    extract(archive, directory)
    archive.unlink()


def main(pinned: str, name: str, directory: str) -> None:
    lines = map(str.split, Path(pinned).read_text(encoding="utf-8").splitlines())
    packages = [words[1:] for words in lines if words[:1] == [name]]
    if not packages:
        sys.exit(f"{pinned} lists no package for {name}")
    for file, checksum in packages:
        try:
            asyncio.run(unpack(file, checksum, Path(directory)))
        except Exception as error:  # rattler's errors have no narrower base class.
            sys.exit(f"cannot download {file}: {error}")


if __name__ == "__main__":
    main(*sys.argv[1:])
