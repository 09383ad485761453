"""Lints and type-checks files that are not Rust: `python3 -m tests.runner.lint [FILE…]`.

Without arguments, it checks every file that `tests/lint/exempt.txt` does not list.
"""

import fcntl
import hashlib
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from .paths import CACHE, PROJECT

CONFIG = PROJECT / "tests/lint"
PYTHON_TOOLS = ["ruff==0.17.8", "mypy==2.5.0"]
# For the types that `deploy/toolchain/download.py` uses.
PYTHON_TOOLS += ["py-rattler==0.30.2"]
NODE_TOOLS = ["eslint@9.39.1", "@eslint/js@9.39.1", "typescript@5.9.3"]
# What `.cjs` files, which run in Node, may require.
NODE_TOOLS += ["@types/node@20.19.9", "@types/google-protobuf@3.15.12"]
NODE_TOOLS += ["rocketmq-client-nodejs@1.0.8"]

Command = Sequence[str | Path]


def _install(installer: Sequence[str], packages: Sequence[str]) -> Path:
    """Installs pinned tools into the cache, once. `installer` takes the directory next."""
    key = hashlib.sha256(repr((sys.version, packages)).encode()).hexdigest()[:12]
    directory = CACHE / "lint" / key
    directory.mkdir(parents=True, exist_ok=True)
    with (directory / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (directory / "complete").exists():
            subprocess.run([*installer, str(directory), *packages], check=True)
            (directory / "complete").touch()
    return directory


def _python(files: list[Path]) -> Iterator[Command]:
    pip = [sys.executable, "-m", "pip", "install", "--quiet", "--upgrade", "--target"]
    tools = _install(pip, PYTHON_TOOLS)
    yield [tools / "bin/ruff", "check", "--no-cache", "--config", CONFIG / "ruff.toml", *files]
    if sources := [file for file in files if not file.name.startswith("test_")]:
        mypy = ["env", f"PYTHONPATH={tools}", sys.executable, "-m", "mypy"]
        yield [*mypy, f"--config-file={CONFIG}/mypy.ini", f"--cache-dir={tools}/cache", *sources]


def _shell(files: list[Path]) -> Iterator[Command]:
    yield ["shellcheck", "--external-sources", *files]


def _java(files: list[Path]) -> Iterator[Command]:
    yield ["checkstyle", "-c", CONFIG / "checkstyle.xml", *files]


def _go(files: list[Path]) -> Iterator[Command]:
    # gofmt's exit code does not report differences.
    yield ["sh", "-c", '! gofmt -l "$@" 2>&1 | grep .', "gofmt", *files]
    for package in sorted({file.parent for file in files}):
        yield ["env", "-C", package, "go", "vet", "."]


def _javascript(files: list[Path]) -> Iterator[Command]:
    modules = _install(["npm", "install", "--silent", "--prefix"], NODE_TOOLS) / "node_modules"
    # ESLint ignores files outside its working directory.
    eslint = ["env", "-C", "/", f"NODE_PATH={modules}", f"{modules}/.bin/eslint"]
    yield [*eslint, "--max-warnings=0", "--config", CONFIG / "eslint.config.cjs", *files]
    sources = [file for file in files if not {".test", ".config"} & set(file.suffixes)]
    options = ["--noEmit", "--checkJs", "--strict", "--skipLibCheck", "--target", "es2022"]
    if for_browser := [file for file in sources if file.suffix != ".cjs"]:
        yield [modules / ".bin/tsc", *options, *for_browser]
    if for_node := [file for file in sources if file.suffix == ".cjs"]:
        options += ["--module", "commonjs", "--baseUrl", str(modules)]
        options += ["--typeRoots", f"{modules}/@types", "--types", "node"]
        yield [modules / ".bin/tsc", *options, *for_node]


# File suffixes and interpreter names.
LANGUAGES: dict[str, Callable[[list[Path]], Iterator[Command]]] = {
    "py|python3": _python,
    "sh|bash": _shell,
    "java": _java,
    "go": _go,
    "[cm]?js|node": _javascript,
}


def _language(file: Path) -> str:
    if file.suffix:
        return file.suffix[1:]
    with file.open(errors="replace") as text:
        shebang = re.match(r"#! ?\S*/(?:env +)?(\w+)", text.readline())
    return shebang[1] if shebang else ""


def _checked_files() -> list[Path]:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = set(subprocess.check_output(command, text=True).split("\0"))
    names -= set((CONFIG / "exempt.txt").read_text().splitlines())
    return [PROJECT / name for name in sorted(names) if (PROJECT / name).is_file()]


def main() -> int:
    files = [Path(name).resolve() for name in sys.argv[1:]]
    os.chdir(PROJECT)
    files = files or _checked_files()
    failed = False
    for pattern, commands in LANGUAGES.items():
        if chosen := [file for file in files if re.fullmatch(pattern, _language(file))]:
            print(f"{pattern}: {len(chosen)} files", flush=True)
            for command in commands(chosen):
                failed |= subprocess.run(command).returncode != 0
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
