//! The file `seed-peers`: the members known when seeding was requested, as lines of `ID ADDRESS`.
//!
//! Seeding runs without the store and its membership, and every peer in the config file may have
//! been replaced since it was written. The file is only a hint: requests verify a peer's identity,
//! and the configured addresses are still tried.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

const NAME: &str = "seed-peers";

pub(crate) fn save(root: &Path, peers: &[(u64, String)]) -> io::Result<()> {
    let mut file = File::create(root.join(NAME))?;
    for (id, address) in peers {
        writeln!(file, "{id} {address}")?;
    }
    file.sync_all()
}

pub(super) fn load(root: &Path) -> Vec<(u64, String)> {
    let text = std::fs::read_to_string(root.join(NAME)).unwrap_or_default();
    let peer = |line: &str| {
        let (id, address) = line.split_once(' ')?;
        Some((id.parse().ok()?, address.to_owned()))
    };
    text.lines().filter_map(peer).collect()
}

/// Outdated hints would make a later seeding wait for members that have left.
pub(super) fn remove(root: &Path) {
    drop(std::fs::remove_file(root.join(NAME)));
}
