//! What earlier versions left behind: their programs, and a store.

use std::fs::{File, OpenOptions};
use std::io::{BufReader, ErrorKind};
use std::os::unix::fs::{OpenOptionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::{Binaries, cache, crate_dir};
use raftmq_tests::cluster::Cluster;
use raftmq_tests::suite::leave_out;
use ruzstd::decoding::StreamingDecoder;

const PROGRAMS: [&str; 4] = ["mqbroker", "mqnamesrv", "mqadmin", "quickstart"];
/// A release may come as this one binary, which runs as the one that a link to it is named after.
const COMBINED: &str = "raftmq";

/// The store formats of earlier releases. A format is also the highest feature level of its
/// release.
pub(crate) const FORMATS: [u64; 5] = [1, 2, 5, 13, 14];

/// The programs of the version that wrote stores of `format`; `None`, said loudly, where they are
/// missing. They are unpacked once for all checkouts.
pub(crate) fn programs(format: u64) -> Result<Option<Binaries>> {
    let folder = cache()?.join(format!("releases/format-{format}"));
    std::fs::create_dir_all(&folder)
        .with_context(|| format!("create the folder {}", folder.display()))?;
    // Optional: a directory with a `format-N` of zstd-compressed binaries for each release.
    let archives = std::env::var_os("RAFTMQ_RELEASES").map_or_else(
        || folder.clone(),
        |releases| Path::new(&releases).join(format!("format-{format}")),
    );
    for name in PROGRAMS {
        if provide(&archives, &folder, name)? {
            continue;
        }
        if !provide(&archives, &folder, COMBINED)? {
            leave_out(format!(
                "no binaries of format {format} (tests/upgrade/build-releases.sh builds them)"
            ))?;
            return Ok(None);
        }
        match symlink(COMBINED, folder.join(name)) {
            // A parallel test was faster.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            linked => linked.with_context(|| format!("link {name} to {COMBINED}"))?,
        }
    }
    Binaries::in_folder(&folder).map(Some)
}

/// Unpacks a binary into `folder` unless it is there. False if it has no archive either.
fn provide(archives: &Path, folder: &Path, name: &str) -> Result<bool> {
    let (program, packed) = (folder.join(name), archives.join(format!("{name}.zst")));
    if !program.is_file() && packed.is_file() {
        // Renamed when it is whole: others may look for it meanwhile, and this may be interrupted.
        let part = folder.join(format!("{name}.{}.part", std::process::id()));
        unpack(&packed, &part)?;
        std::fs::rename(&part, &program)
            .with_context(|| format!("rename {} to {name}", part.display()))?;
    }
    Ok(program.is_file())
}

/// The archive of a store of `format` that a group of three left.
pub(crate) fn store(format: u64) -> PathBuf {
    crate_dir().join(format!("upgrade/fixtures/store-format-{format}.tar.zst"))
}

/// Extracts an archive into the directory of a group.
pub(crate) fn extract(archive: &Path, cluster: &Cluster) -> Result<()> {
    let tar = cluster.root().join("store.tar");
    unpack(archive, &tar)?;
    let status = Command::new("tar")
        .current_dir(cluster.root())
        .arg("-xf")
        .arg(&tar)
        .status()
        .context("run tar")?;
    ensure!(status.success(), "tar: {status}");
    Ok(())
}

/// Gives each member of a group that has not started yet its store from an archive.
pub(crate) fn put_store(archive: &Path, cluster: &Cluster) -> Result<()> {
    extract(archive, cluster)?;
    for member in &cluster.members {
        let unpacked = cluster.root().join(format!("node{:02}", member.number));
        std::fs::rename(&unpacked, &member.store)
            .with_context(|| format!("rename {}", unpacked.display()))?;
    }
    Ok(())
}

fn unpack(packed: &Path, to: &Path) -> Result<()> {
    let what = || format!("unpack {} to {}", packed.display(), to.display());
    let from = File::open(packed).with_context(what)?;
    let mut decoder = StreamingDecoder::new(BufReader::new(from)).with_context(what)?;
    let mut file = OpenOptions::new()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o755)
        .open(to)
        .with_context(what)?;
    std::io::copy(&mut decoder, &mut file).with_context(what)?;
    Ok(())
}
