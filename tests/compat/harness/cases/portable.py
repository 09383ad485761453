"""The portable packages, with the loader and libraries of glibc 2.17. ARM64 runs under QEMU."""

import os
from functools import partial
from pathlib import Path

from .. import remoting, tutorial
from ..clusters import MEMBERS, OurCluster
from ..engine import PATIENCE, succeed
from ..old_kernel import on_old_kernel
from ..paths import CACHE, PROJECT, TARGET, binaries, cached
from ..process import Skip, check, run, wait_until
from ..registry import Context, plain_case
from .deploy import without_toolchain
from .image import exchange

PACKAGE = PROJECT / "deploy/bin/package.sh"
SYSROOTS = {
    it: CACHE / f"portable-toolchain/{it}-conda-linux-gnu/sysroot" for it in ("x86_64", "aarch64")
}
EMULATION = {"QEMU_LD_PREFIX": str(SYSROOTS["aarch64"])}
CLIENT_TARGETS = ("aarch64-apple-darwin", "x86_64-pc-windows-msvc")
long_case = partial(plain_case, shared=False, only="ours", is_long=True, alone=True)


def archive_of(ctx: Context, architecture: str) -> Path:
    def build(to: Path) -> None:
        done = run([PACKAGE, "--portable", to], 3 * 3600, {"RAFTMQ_BIN_DIR": ""})
        check(done.returncode == 0, done.stdout[-3000:])

    if architecture == "aarch64" and not Path("/proc/sys/fs/binfmt_misc/qemu-aarch64").exists():
        raise Skip("QEMU is not registered for ARM64 programs; install qemu-user-static")
    directory = os.environ.get("RAFTMQ_PACKAGES") or cached(ctx.work.parent / "portable", build)
    return max(Path(directory).glob(f"*-{architecture}.tar.gz"))


def unpack(archive: Path, to: Path) -> Path:
    to.mkdir(exist_ok=True)
    succeed("tar", "-xzf", archive, "-C", to)
    return to / archive.name.removesuffix(".tar.gz")


def follow_tutorial(ctx: Context, archive: Path) -> None:
    cluster = OurCluster(ctx.work / "cluster")
    try:
        tutorial.follow(archive, cluster, ctx.work, without_toolchain(ctx.work) | EMULATION)
    finally:
        cluster.stop()


@plain_case("portable/guard", ("objdump", "rustc"), shared=False, only="ours")
def guard(ctx: Context) -> None:
    """An ordinary build is not packaged as a portable one."""
    # The binaries under test may be those of a portable package.
    source = ctx.work / "raftmq.rs"
    source.write_text("fn main() {}\n", encoding="utf-8")
    succeed("rustc", source, "--out-dir", ctx.work)
    done = run([PACKAGE, "--portable", ctx.work / "out"], env={"RAFTMQ_BIN_DIR": str(ctx.work)})
    is_rejected = done.returncode == 1 and "libgcc_s" in done.stdout and "GLIBC_2." in done.stdout
    check(is_rejected and not any((ctx.work / "out").iterdir()), done.stdout)


@plain_case("portable/old-kernel", shared=False, only="ours")
def old_kernel(ctx: Context) -> None:
    """Messages are read from a cold disk."""
    cluster = OurCluster(ctx.work / "cluster")
    quickstart = partial(succeed, binaries() / "quickstart", env={"NAMESRV_ADDR": cluster.namesrv})
    try:
        on_old_kernel(cluster.start)
        quickstart("producer")
        cluster.stop()
        on_old_kernel(cluster.start)
        segments = list(cluster.folder.glob("**/00000000000000000000"))
        check(len(segments) >= len(MEMBERS), f"the segments are {segments}")
        for segment in segments:
            succeed("dd", f"if={segment}", "iflag=nocache", "count=0")
        check(quickstart("consumer", "-c", 1000).count("Receive New") == 1000, "too few messages")
    finally:
        cluster.stop()


@long_case("portable/x86-64", ("patchelf",))
def x86_64(ctx: Context) -> None:
    """The tutorial, after the binary was pointed at the old loader and libraries."""
    archive, libraries = archive_of(ctx, "x86_64"), SYSROOTS["x86_64"] / "lib64"
    root = unpack(archive, ctx.work / "patched")
    loader, binary = libraries / "ld-2.17.so", root / "lib/raftmq"
    succeed("patchelf", "--set-interpreter", loader, binary)
    succeed("patchelf", "--force-rpath", "--set-rpath", libraries, binary)
    loaded = succeed(binary, env={"LD_TRACE_LOADED_OBJECTS": "1"})
    check(all(str(libraries) in it for it in loaded.splitlines() if "/" in it), loaded)
    succeed("tar", "-I", "gzip -1", "-cf", archive.name, root.name, cwd=root.parent)
    on_old_kernel(partial(follow_tutorial, ctx, root.parent / archive.name))


@long_case("portable/arm64")
def arm64(ctx: Context) -> None:
    """The tutorial."""
    follow_tutorial(ctx, archive_of(ctx, "aarch64"))


@long_case("portable/mixed")
def mixed(ctx: Context) -> None:
    """Stores move to ARM64 and back, and a leader of each architecture is killed."""
    x86, arm = (unpack(archive_of(ctx, it), ctx.work) / "lib" for it in SYSROOTS)
    cluster = OurCluster(ctx.work / "cluster")

    def restart(member: str, programs: Path) -> None:
        cluster.env = EMULATION | {"RAFTMQ_BIN_DIR": str(programs)}
        cluster.restart(member)
        cluster.wait_ready(PATIENCE)

    cluster.env = {"RAFTMQ_BIN_DIR": str(x86)}
    with cluster:
        for programs in arm, x86:
            leader = wait_until(cluster.leader, PATIENCE, "a leader")
            for follower in set(MEMBERS) - {leader}:
                cluster.kill(follower)
                restart(follower, programs)
            exchange(cluster.namesrv)
            cluster.kill(leader)
            wait_until(lambda old=leader: cluster.leader() not in (None, old), PATIENCE, "a leader")
            exchange(cluster.namesrv)
            restart(leader, programs)
        address = f"127.0.0.1:{cluster.ports.broker[wait_until(cluster.leader, 30, 'a leader')]}"
        stored = sum(remoting.stored(address, "TopicTest", queue) for queue in range(8))
        check(stored >= 4000, f"the leader has {stored} of 4,000 messages")
    for number in range(len(MEMBERS)):
        succeed(arm / "storetool", "verify", cluster.folder / f"node0{number}", env=EMULATION)


@long_case("portable/client", ("cargo", "rustup"))
def client(_ctx: Context) -> None:
    """The client's crates build from their packages, and type-check for macOS and Windows."""
    cargo = partial(succeed, "cargo", env={"CARGO_TARGET_DIR": f"{TARGET}/client"}, cwd=PROJECT)
    installed = succeed("rustup", "target", "list", "--installed", cwd=PROJECT).split()
    if not set(CLIENT_TARGETS) <= set(installed):
        raise Skip(f"run: rustup target add {' '.join(CLIENT_TARGETS)}")
    # A type check links nothing, so it can do without ring's C code, which needs each system's SDK.
    version = cargo("pkgid", "ring").strip().rpartition("@")[2]
    library = f"ring_core_{version.replace('.', '_')}_"
    for target in CLIENT_TARGETS:
        without_c = f"--config=target.{target}.{library}.rustc-link-lib=[]"
        said = cargo("check", "--locked", "-p", "raftmq-client", "--target", target, without_c)
        check("warning" not in said, said)
    crates = [f"--package=raftmq-{it}" for it in ("proto", "tls", "remoting", "client")]
    cargo("package", "--allow-dirty", *crates)
