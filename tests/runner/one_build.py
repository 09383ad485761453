"""Checks that the tests reuse everything that `run.sh` compiles.

A dev-dependency can turn on a feature of a crate that the servers use too. Cargo then compiles that
crate and all above it twice. The remedy is to turn the feature on in `tests/Cargo.toml` as well.
"""

import json
import subprocess
import sys

from .paths import SCRIPTS


def _artifacts(*command: str) -> set[str]:
    script, *arguments = command
    output = subprocess.check_output([SCRIPTS / script, *arguments, "--message-format=json"])
    messages = (json.loads(line) for line in output.splitlines() if line.startswith(b"{"))
    return {file for message in messages for file in message.get("filenames", [])}


def main() -> int:
    of_run = _artifacts("build.sh", "--quick")
    of_tests = _artifacts("cargo.sh", "build", "--locked", "--workspace", "--bins", "--tests")
    for file in sorted(of_run - of_tests):
        print(f"compiled only for run.sh: {file}")
    return int(not of_run or not of_run <= of_tests)


if __name__ == "__main__":
    sys.exit(main())
