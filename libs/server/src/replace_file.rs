//! Replaces files that operators keep and servers change, such as confs.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::{Path, PathBuf};

/// Gives a file new content, so that a crash leaves either the old content or the new one. Owner, permissions and a link to the file
/// stay. A file that is not there is made, and its folder too.
///
/// A file that is mounted by itself, as confs often are in containers, cannot be replaced, nor can one in a folder that this process
/// may not write to. Such a file is written over, and a crash meanwhile can damage it.
///
/// # Errors
/// When the file system refuses.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let path = behind_link(path);
    let replaced = replace(&path, content);
    let kind = replaced.as_ref().err().map(io::Error::kind);
    let is_fixed = matches!(
        kind,
        Some(ErrorKind::ResourceBusy | ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
    );
    if is_fixed && path.is_file() {
        return write_over(&path, content);
    }
    replaced
}

/// The file to replace when `path` is to be written: a link stays, as a deployment may keep the file elsewhere.
fn behind_link(path: &Path) -> PathBuf {
    path.canonicalize()
        .unwrap_or_else(|_missing| match fs::read_link(path) {
            // The link is there before its file.
            Ok(target) => path.with_file_name("").join(target),
            Err(_no_link) => path.to_owned(),
        })
}

fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let folder = match path.parent() {
        Some(folder) if !folder.as_os_str().is_empty() => folder,
        _ => Path::new("."),
    };
    fs::create_dir_all(folder)?;
    let known = fs::metadata(path).ok();
    let mut beside = path.as_os_str().to_owned();
    beside.push(".new");
    let beside = Path::new(&beside);
    // An earlier attempt may have left this file behind.
    drop(fs::remove_file(beside));
    let write = || {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        if known.is_some() {
            // Nobody else may read it before it has the permissions of the old file.
            options.mode(0o600);
        }
        let mut file = options.open(beside)?;
        file.write_all(content)?;
        if let Some(known) = &known {
            // Only root may change a file's owner. Otherwise the new file belongs to this process, which can read it.
            drop(fchown(&file, Some(known.uid()), Some(known.gid())));
            file.set_permissions(known.permissions())?;
        }
        file.sync_all()?;
        fs::rename(beside, path)?;
        // The rename is durable once the folder is.
        File::open(folder)?.sync_all()
    };
    let outcome = write();
    if outcome.is_err() {
        drop(fs::remove_file(beside));
    }
    outcome
}

fn write_over(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).open(path)?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    #[test]
    fn a_link_stays_a_link_and_a_secret_file_secret() {
        let folder = tempfile::tempdir().unwrap();
        let (link, file) = (folder.path().join("b.conf"), folder.path().join("real/b"));
        // The file behind the link is not there before the first change.
        symlink("real/b", &link).unwrap();
        for content in ["first", "2"] {
            replace_file(&link, content.as_bytes()).unwrap();
            assert!(link.is_symlink());
            assert_eq!(fs::read_to_string(&file).unwrap(), content);
            fs::set_permissions(&file, fs::Permissions::from_mode(0o640)).unwrap();
        }
        replace_file(&link, b"third").unwrap();
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o640);
        assert_eq!(fs::read_dir(file.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_can_be_written_over() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("mounted.conf");
        fs::write(&file, "a long line\n").unwrap();
        for content in ["short\n", "longer than before\n"] {
            write_over(&file, content.as_bytes()).unwrap();
            assert_eq!(fs::read_to_string(&file).unwrap(), content);
        }
    }
}
