"""What a release is made of: repeatable archives, SBOMs, a signature, and the manual's site."""

import contextlib
import functools
import hashlib
import http.server
import json
import shutil
import tarfile
import threading
from pathlib import Path

from ..console import browser
from ..engine import succeed
from ..paths import CACHE, PROJECT, binaries
from ..process import check, run
from ..registry import Context, plain_case
from .deploy import PACKAGING, packages

BIN = PROJECT / "deploy/bin"


def digest(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def copy_of_checkout(to: Path) -> Path:
    """Its files have other times and modes. It shares the repository, and so the commit."""
    for name in succeed("git", "-C", PROJECT, "ls-files").splitlines():
        (to / name).parent.mkdir(parents=True, exist_ok=True)
        if (PROJECT / name).exists():
            shutil.copy(PROJECT / name, to / name, follow_symlinks=False)
            (to / name).chmod((to / name).stat().st_mode & 0o700)
    repository = succeed("git", "-C", PROJECT, "rev-parse", "--absolute-git-dir").strip()
    (to / ".git").write_text(f"gitdir: {repository}\n", encoding="utf-8")
    return to


@plain_case("release/same-archive", PACKAGING, shared=False, only="ours", is_long=True)
def same_archive(ctx: Context) -> None:
    """Packaging adds nothing that differs. docs/platforms.md also compares compilations."""
    first, _ = packages(ctx)
    script = copy_of_checkout(ctx.work / "else where") / "deploy/bin/package.sh"
    env = {"GZIP": "-1", "RAFTMQ_BIN_DIR": str(binaries()), "TZ": "Asia/Shanghai"}
    succeed(script, ctx.work / "out", env=env)
    check(digest(first) == digest(ctx.work / "out" / first.name), "the archives differ")


@plain_case("release/signed", PACKAGING, shared=False, only="ours")
def signed(ctx: Context) -> None:
    archive, _ = packages(ctx)
    out, env = ctx.work / "out", {"COSIGN_PASSWORD": ""}
    out.mkdir()
    for file in (archive, *archive.parent.glob("THIRD-PARTY-*")):
        shutil.copy(file, out)
    # The first call only fails, after it has fetched cosign.
    failed = run([BIN / "attest.sh", out, "--key", out / archive.name], 600, env)
    check(failed.returncode != 0, "something that is no key has signed")
    cosign = max(CACHE.glob("cosign-*/bin/cosign"))
    for name in "ours", "other":
        succeed(cosign, "generate-key-pair", "--output-key-prefix", ctx.work / name, env=env)
    succeed(BIN / "attest.sh", out, "--key", ctx.work / "ours.key", env=env)

    def verifies(key: str) -> bool:
        options = ["--bundle", "SHA256SUMS.sigstore.json", "--insecure-ignore-tlog"]
        command = [cosign, "verify-blob", "--key", ctx.work / f"{key}.pub", *options, "SHA256SUMS"]
        return run(command, cwd=out).returncode == 0

    check(verifies("ours") and not verifies("other"), "the signature is not that of its key")
    (sbom,) = out.glob("*.cdx.json")
    sums = run(["sha256sum", "--check", "SHA256SUMS"], cwd=out).stdout
    check(f"{sbom.name}: OK" in sums and f"{archive.name}: OK" in sums, sums)
    with (out / "SHA256SUMS").open("a", encoding="utf-8") as changed:
        changed.write("\n")
    check(not verifies("ours"), "a changed list passes")

    listed = {(it["name"], it.get("version")) for it in json.loads(sbom.read_text())["components"]}
    rows = (out / "THIRD-PARTY-LICENSES.md").read_text(encoding="utf-8").partition("---|\n")[2]
    crates = {tuple(row.split()[1:4:2]) for row in rows.splitlines()}
    names = {name for name, _ in listed}
    check(len(crates) > 100 and crates <= listed, f"the SBOM lacks {crates - listed}")
    check("raftmq-broker" in names and "proptest" not in names, "it is not that of the binary")
    with tarfile.open(archive) as files:
        check(any(it.endswith("/BUILD-INPUTS") for it in files.getnames()), "no inputs are named")


class Quiet(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_: object) -> None:
        pass


@plain_case("release/site", browser.TOOLS, shared=False, only="ours")
def site(ctx: Context) -> None:
    """The build is strict, so it also fails on a link or an anchor that leads nowhere."""
    succeed(BIN / "site.sh", ctx.work / "site")
    handler = functools.partial(Quiet, directory=str(ctx.work / "site"))
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        stack.callback(server.shutdown)
        url = f"http://127.0.0.1:{server.server_port}/"
        tab = stack.enter_context(browser.browse(url, ctx.work))
        requested: list[str] = []
        tab.page.on("request", lambda it: requested.append(it.url))
        for words, page in (
            ("No route info", "troubleshooting.html"),
            ("resendDeadLetters", "diagnosis.html"),
            ("死信", "zh-CN/troubleshooting.html"),
        ):
            tab.page.goto(url)
            tab.page.get_by_role("textbox", name="Search").press_sequentially(words, delay=20)
            tab.page.locator(f".md-search-result a[href^='{url}{page}']").first.click()
            tab.page.wait_for_url(f"{url}{page}*")
            tab.shot(f"site-{page[:5]}")
        for page in "guarantees", "adoption", "regions", "scaling", "leader-endpoint":
            tab.page.goto(f"{url}{page}.html")
            tab.page.wait_for_function("document.querySelector('article img').naturalWidth > 0")
        foreign = [it for it in requested if not it.startswith((url, "data:", "blob:"))]
        check(not foreign, f"the site loads {foreign}")
