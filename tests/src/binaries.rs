//! The programs under test, and those of other versions.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{LazyLock, OnceLock};

use anyhow::{Context, Result, bail, ensure};

/// Where the programs are.
#[derive(Debug, Clone)]
pub struct Binaries {
    /// `mqbroker`.
    pub broker: PathBuf,
    /// `mqnamesrv`.
    pub nameserver: PathBuf,
    /// `mqadmin`.
    pub admin: PathBuf,
    folder: PathBuf,
}

impl Binaries {
    /// The programs in a folder.
    pub fn in_folder(folder: &Path) -> Result<Binaries> {
        Ok(Binaries {
            broker: program(folder, "mqbroker")?,
            nameserver: program(folder, "mqnamesrv")?,
            admin: program(folder, "mqadmin")?,
            folder: folder.to_owned(),
        })
    }

    /// Another program of the same version, such as `quickstart`.
    pub fn program(&self, name: &str) -> Result<PathBuf> {
        program(&self.folder, name)
    }

    /// Takes the programs from `$RAFTMQ_BIN_DIR`; without it, builds them and takes them from the folder that this
    /// executable was built into. Built once per process; a build that is up to date costs a moment.
    pub fn locate() -> Result<&'static Binaries> {
        static FOUND: OnceLock<std::result::Result<Binaries, String>> = OnceLock::new();
        let found = FOUND.get_or_init(|| find().map_err(|error| format!("{error:#}")));
        found.as_ref().map_err(|error| anyhow::anyhow!("{error}"))
    }
}

fn find() -> Result<Binaries> {
    if let Some(folder) = std::env::var_os("RAFTMQ_BIN_DIR") {
        return Binaries::in_folder(Path::new(&folder));
    }
    let executable = std::env::current_exe().context("where is this executable")?;
    // target/<profile>/deps/<test> or target/<profile>/<program>
    let folder = executable
        .ancestors()
        .skip(1)
        .find(|folder| folder.file_name().is_some_and(|name| name != "deps"))
        .context("this executable is in no folder")?;
    build(folder)?;
    Binaries::in_folder(folder)
}

fn program(folder: &Path, name: &str) -> Result<PathBuf> {
    let path = folder.join(name);
    ensure!(path.is_file(), "{} is missing", path.display());
    Ok(path)
}

fn build(folder: &Path) -> Result<()> {
    let workspace = crate_dir()
        .parent()
        .context("the test crate is not in a workspace")?;
    let target = folder
        .parent()
        .context("the profile's folder has no parent")?;
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let mut command = Command::new(cargo);
    command
        .current_dir(workspace)
        .env("CARGO_TARGET_DIR", target)
        // Another selection of packages would change the features, and compile everything again.
        .args(["build", "--quiet", "--workspace", "--bins"]);
    // Cargo has set these for the test. Build scripts such as ring's would see them as a change.
    let is_of_test = |name: &str| {
        ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"]
            .iter()
            .any(|prefix| name.starts_with(prefix))
    };
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_of_test) {
            command.env_remove(name);
        }
    }
    match folder.file_name().and_then(|name| name.to_str()) {
        Some("debug") => {}
        Some(profile) => {
            command.args(["--profile", profile]);
        }
        None => bail!("{} names no profile", folder.display()),
    }
    let status = command.status().context("run cargo")?;
    ensure!(status.success(), "building the binaries failed: {status}");
    Ok(())
}

/// The folder of this crate's sources. The value that cargo sets when it runs a test comes first: the one compiled
/// in may name another checkout, which built in the same target folder.
pub fn crate_dir() -> &'static Path {
    static DIR: LazyLock<PathBuf> = LazyLock::new(|| {
        let at_run = std::env::var_os("CARGO_MANIFEST_DIR");
        at_run.map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from)
    });
    &DIR
}

/// Where builds and what they need are kept, as in `deploy/bin/common.sh`.
pub fn cache() -> Result<PathBuf> {
    if let Some(folder) = std::env::var_os("RAFTMQ_CACHE") {
        return Ok(folder.into());
    }
    let home = std::env::var_os("HOME").context("HOME is not set")?;
    Ok(Path::new(&home).join(".cache/raftmq"))
}
