//! What earlier versions left behind: their programs, and a store. Both are kept in a folder beside the checkout.

use std::fs::{File, OpenOptions};
use std::io::BufReader;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use raftmq_tests::binaries::{Binaries, crate_dir};
use raftmq_tests::cluster::Cluster;
use raftmq_tests::suite::leave_out;
use ruzstd::decoding::StreamingDecoder;

const PROGRAMS: [&str; 4] = ["mqbroker", "mqnamesrv", "mqadmin", "quickstart"];

/// The store formats of earlier releases. A format is also the highest feature level of its release.
pub(crate) const FORMATS: [u64; 2] = [1, 2];

/// The programs of the version that wrote stores of `format`; `None`, said loudly, where they are missing. They are unpacked
/// once for all checkouts.
pub(crate) fn programs(format: u64) -> Result<Option<Binaries>> {
    let folder = cache()?.join(format!("releases/format-{format}"));
    std::fs::create_dir_all(&folder)
        .with_context(|| format!("create the folder {}", folder.display()))?;
    for name in PROGRAMS {
        let program = folder.join(name);
        if program.is_file() {
            continue;
        }
        let Some(packed) = beside_checkout(&format!("releases/format-{format}/{name}.zst"))? else {
            return Ok(None);
        };
        // Renamed when it is whole: others may look for it meanwhile, and this may be interrupted.
        let part = folder.join(format!("{name}.{}.part", std::process::id()));
        unpack(&packed, &part)?;
        std::fs::rename(&part, &program)
            .with_context(|| format!("rename {} to {name}", part.display()))?;
    }
    Binaries::in_folder(&folder).map(Some)
}

/// The archive of a store of `format` that a group of three left; `None`, said loudly, where it is missing.
pub(crate) fn store(format: u64) -> Result<Option<PathBuf>> {
    beside_checkout(&format!("fixtures/store-format-{format}.tar.zst"))
}

/// Gives each member of a group that has not started yet its store from an archive.
pub(crate) fn put_store(archive: &Path, cluster: &Cluster) -> Result<()> {
    let tar = cluster.root().join("store.tar");
    unpack(archive, &tar)?;
    let status = Command::new("tar")
        .current_dir(cluster.root())
        .arg("-xf")
        .arg(&tar)
        .status()
        .context("run tar")?;
    ensure!(status.success(), "tar: {status}");
    for member in &cluster.members {
        let unpacked = cluster.root().join(format!("node{:02}", member.number));
        std::fs::rename(&unpacked, &member.store)
            .with_context(|| format!("rename {}", unpacked.display()))?;
    }
    Ok(())
}

fn beside_checkout(path: &str) -> Result<Option<PathBuf>> {
    let shared = crate_dir().join("../../shared");
    let file = shared.join(path);
    if file.is_file() {
        return Ok(Some(file));
    }
    let file = file.display();
    leave_out(format!(
        "{file} is missing, so nothing of its version is tested"
    ))?;
    Ok(None)
}

/// Where builds and what they need are kept, as in `deploy/bin/common.sh`.
fn cache() -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os("RAFTMQ_CACHE") {
        return Ok(folder.into());
    }
    let home = std::env::var_os("HOME").context("HOME is not set")?;
    Ok(Path::new(&home).join(".cache/raftmq"))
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
