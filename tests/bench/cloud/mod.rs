//! The disks and zones of a cloud, for every side alike. Needs root, FUSE and nftables.
//!
//! The disk is a block device below ext4, so it delays `fsync`, `msync` and `O_DSYNC` in any
//! language, and flushes wait for shared pages and for the journal as they really do. All servers
//! share it, and so its journal.

mod delay;
mod image;
mod zones;

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use raftmq_tests::disk::enter_private_mounts;

pub(crate) use zones::{as_servers, delay_servers};

/// The hidden subcommand that serves the disk.
pub(crate) const DISK_SERVER: &str = "disk-server";
const MOUNT_POINT: &str = "raftmq-cloud-disk";

/// Whether [`delay_disk`] is in effect.
pub(crate) fn has_slow_disk() -> bool {
    std::env::temp_dir().ends_with(MOUNT_POINT)
}

/// Moves the temporary directory to a disk whose writes take `delay`. It lasts as long as this
/// process, which must have one thread.
pub(crate) fn delay_disk(delay: Duration) -> Result<()> {
    enter_private_mounts()?;
    let directory = std::env::temp_dir().join(MOUNT_POINT);
    std::fs::create_dir_all(&directory)?;
    let path = directory.join("image");
    File::create(&path)?;
    let requests = image::mount(&path).context("mount a FUSE file system")?;
    // The server has to outlive the mounts, which write to it when they end. So it is a process of
    // its own, in the mount namespace that this one has left.
    let outside = format!(
        "--mount=/proc/{}/ns/mnt",
        std::os::unix::process::parent_id()
    );
    let mut server = Command::new("nsenter");
    server
        .args([&outside, "setsid", "--fork"])
        .arg(std::env::current_exe()?);
    server.args([DISK_SERVER, &delay.as_micros().to_string()]);
    let status = server.stdin(requests).stdout(Stdio::null()).status();
    ensure!(
        status.context("run nsenter")?.success(),
        "the disk did not start"
    );
    drop(server);

    let device = run("losetup --direct-io=on --find --show", &[&path])?;
    let device = Path::new(device.trim());
    let mounted = run(
        "mkfs.ext4 -q -T largefile -J size=64 -E nodiscard",
        &[device],
    )
    .and_then(|_| run("mount -o noinit_itable", &[device, &directory]));
    // The device stays until it is unmounted.
    run("losetup --detach", &[device]).and(mounted)?;
    // SAFETY: no other thread exists that could read the environment.
    unsafe { std::env::set_var("TMPDIR", directory) };
    Ok(())
}

/// The work of [`DISK_SERVER`], whose standard input has the requests.
pub(crate) fn serve_disk(delay: Duration) -> Result<()> {
    use std::os::fd::AsFd;
    preempt_servers();
    let requests = std::io::stdin().as_fd().try_clone_to_owned()?;
    Ok(image::serve(
        requests.into(),
        &tempfile::tempfile()?,
        delay,
    )?)
}

/// Real devices do not wait for a core. This applies to the calling thread and those that it starts.
fn preempt_servers() {
    let priority = libc::sched_param { sched_priority: 1 };
    // SAFETY: plain system calls. Containers may deny the first.
    unsafe {
        if libc::sched_setscheduler(0, libc::SCHED_FIFO, &priority) != 0 {
            libc::setpriority(libc::PRIO_PROCESS, 0, -20);
        }
    }
}

fn run(line: &str, paths: &[&Path]) -> Result<String> {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    let output = command
        .args(words)
        .args(paths)
        .output()
        .with_context(|| format!("run {line}"))?;
    ensure!(
        output.status.success(),
        "{line}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    Ok(String::from_utf8(output.stdout)?)
}
