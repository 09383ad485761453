//! Files that commands write, by default to folders of `/tmp`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// Writes a file in the place of whatever has its name. A program that reads it meanwhile gets the old one or the new one, whole.
/// Other users of the machine may write to the folder too, and could have put links there: they are replaced, not followed.
pub(super) fn write(path: &Path, content: &[u8]) -> io::Result<()> {
    if let Some(folder) = path.parent() {
        fs::create_dir_all(folder)?;
    }
    replace(path, 0o666, |file| file.write_all(content))
}

/// As [`write()`], for keys and passwords: only the owner can read the file, and it is on disk
/// before it gets its name. The directory must exist.
pub(super) fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    replace(path, 0o600, |file| {
        file.write_all(content).and_then(|()| file.sync_all())
    })
}

fn replace(
    path: &Path,
    mode: u32,
    fill: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let unfinished = unfinished(path);
    match fs::remove_file(&unfinished) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let written = File::options()
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&unfinished)
        .and_then(|mut file| fill(&mut file))
        .and_then(|()| fs::rename(&unfinished, path));
    if written.is_err() {
        // Nobody must take the unfinished file for a whole one.
        drop(fs::remove_file(&unfinished));
    }
    written
}

fn unfinished(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(format!(".{}.tmp", std::process::id()));
    name.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_replaced_and_their_target_stays() {
        let folder = tempfile::tempdir().unwrap();
        let (target, path) = (folder.path().join("target"), folder.path().join("file"));
        fs::write(&target, "precious").unwrap();
        for content in ["first", "second"] {
            for link in [path.clone(), unfinished(&path)] {
                drop(fs::remove_file(&link));
                std::os::unix::fs::symlink(&target, &link).unwrap();
            }
            write(&path, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&path).unwrap(), content);
            assert!(!path.is_symlink() && !unfinished(&path).is_symlink());
        }
        assert_eq!(fs::read_to_string(&target).unwrap(), "precious");
    }
}
