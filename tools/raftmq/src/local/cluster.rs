//! The directory of a cluster: its stored options, config files and credentials.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use rustix::fs::{FlockOperation, Mode, flock};

use super::arguments::Request;
use super::layout::{Layout, NAMESRV_PORT, Server};
use super::options::{Choices, DEFAULTS, Options};
use super::{config, programs};

pub(super) struct Cluster {
    pub(super) layout: Layout,
    samples: Option<PathBuf>,
    settings: Vec<(String, String)>,
}

impl Cluster {
    /// Creates the directory if it is missing, and reads the options that it has stored.
    pub(super) fn open(request: &Request) -> Result<Cluster> {
        let is_foreground = request.action.is_none();
        let default = if is_foreground {
            "/tmp/raftmq-try"
        } else {
            "/tmp/rmqstore"
        };
        let dir = request.dir.as_deref().unwrap_or_else(|| Path::new(default));
        create_dir(dir)?;
        let dir = absolute(dir)?;
        let stored = stored_options(Path::new(&dir))?;
        let mut options = Options::merge(&request.choices, &stored, &dir)?;
        if is_foreground && !Path::new(&dir).join("run/port-base").exists() {
            options.port_base.get_or_insert(NAMESRV_PORT);
        }
        if options.is_secure {
            // Config files contain passwords.
            rustix::process::umask(Mode::RWXG | Mode::RWXO);
        }
        let layout = Layout {
            dir,
            options,
            is_foreground,
        };
        let (base, highest) = (layout.namesrv_port(), layout.highest_port());
        ensure!(
            highest <= u32::from(u16::MAX),
            "--port-base {base} is too high: this cluster would need port {highest}"
        );
        Ok(Cluster {
            layout,
            samples: request.samples.clone(),
            settings: request.settings.clone(),
        })
    }

    /// Fails if a cluster runs in the foreground here, as that restarts its servers by itself. The
    /// foreground holds the returned lock.
    pub(super) fn lock(&self) -> Result<File> {
        let dir = &self.layout.dir;
        let file = File::open(dir).with_context(|| format!("cannot open {dir}"))?;
        let operation = if self.layout.is_foreground {
            FlockOperation::NonBlockingLockExclusive
        } else {
            FlockOperation::NonBlockingLockShared
        };
        // A file system without locks is no reason to fail.
        ensure!(
            flock(&file, operation) != Err(rustix::io::Errno::WOULDBLOCK),
            "{dir} is in use by another 'raftmq try'; stop that with Ctrl-C, or use another --dir"
        );
        Ok(file)
    }

    /// Writes everything that the servers need.
    pub(super) fn prepare(&self) -> Result<()> {
        let layout = &self.layout;
        if layout.options.is_secure {
            self.init_security()?;
        }
        let mut files = Vec::new();
        let brokers = layout
            .groups()
            .flat_map(|group| layout.brokers().map(move |it| (it, group)));
        for (server, group) in [(Server::Namesrv, 0)].into_iter().chain(brokers) {
            let path = layout.config(server, group);
            // A later start must not change the settings with which a store was created.
            let is_kept = server != Server::Namesrv || layout.is_foreground;
            if !(is_kept && path.exists()) {
                let sample = self.sample(server)?;
                let text = config::generate(layout, (server, group), &sample, &self.settings)?;
                files.push((path, text));
            }
        }
        let archive = layout.options.has_archive.then_some("archive");
        for name in ["run", "logs", "conf"].into_iter().chain(archive) {
            create_dir(&layout.path(name))?;
        }
        for ((name, _), value) in DEFAULTS.into_iter().zip(layout.options.values()) {
            write(&layout.path("run").join(name), &(value + "\n"))?;
        }
        files.iter().try_for_each(|(path, text)| write(path, text))
    }

    /// A later run keeps the CAs and passwords.
    fn init_security(&self) -> Result<()> {
        let mut command = programs::command("mqadmin")?;
        command.args(["initSecurity", "--hosts", "127.0.0.1", "-d"]);
        let output = command.arg(self.layout.path("security")).output();
        let output = output.context("cannot run mqadmin")?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}", errors.trim());
        Ok(())
    }

    /// The sample config file of a server, followed by its security settings.
    fn sample(&self, server: Server) -> Result<String> {
        let (name, built_in) = config::sample(server);
        let mut text = match self.samples.as_ref().map(|dir| dir.join(name)) {
            Some(path) if path.exists() => read(&path)?.trim_end().to_owned() + "\n",
            _ => built_in.to_owned(),
        };
        if self.layout.options.is_secure {
            let kind = if server == Server::Namesrv {
                "namesrv"
            } else {
                "broker"
            };
            text += &read(&self.layout.path(&format!("security/127.0.0.1/{kind}.conf")))?;
        }
        Ok(text)
    }

    /// A value from a config file. Users may edit those, so they are the source of ports.
    pub(super) fn setting(&self, server: Server, group: u32, key: &str) -> Option<String> {
        config::value(&fs::read(self.layout.config(server, group)).ok()?, key)
    }

    /// The listen port, or an empty string.
    pub(super) fn port(&self, server: Server, group: u32) -> String {
        self.setting(server, group, "listenPort")
            .unwrap_or_default()
    }

    /// The gRPC addresses, unless the config files are from a version without them.
    pub(super) fn grpc_endpoint(&self) -> Option<String> {
        let address = |server| {
            let port = self.setting(server, 0, "leaderEndpointGrpcPort")?;
            Some(format!("127.0.0.1:{port}"))
        };
        let mut addresses = Vec::from_iter(self.layout.brokers().filter_map(address));
        addresses.dedup();
        Some(addresses.join(";")).filter(|it| !it.is_empty())
    }

    /// The environment of the admin of a secure cluster; empty for any other.
    pub(super) fn admin_environment(&self) -> Result<Vec<(String, String)>> {
        if !self.layout.options.is_secure {
            return Ok(Vec::new());
        }
        let script = read(&self.layout.path("security/admin/env.sh"))?;
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        Ok(programs::exports(&script).map(owned).collect())
    }

    /// `mqadmin` or `quickstart` for this cluster; on a secure one as its admin, over TLS.
    pub(super) fn tool(&self, name: &str, arguments: &[&str]) -> Result<Command> {
        let mut command = programs::command(name)?;
        command
            .args(arguments)
            .args(["-n", &self.layout.namesrv_address()]);
        if self.layout.options.is_secure {
            command
                .env_remove("RAFTMQ_ACCESS_KEY")
                .env_remove("RAFTMQ_SECRET_KEY");
        }
        command.envs(self.admin_environment()?);
        Ok(command)
    }
}

fn stored_options(dir: &Path) -> Result<Choices> {
    let mut stored = Choices::default();
    for (name, default) in DEFAULTS {
        let path = dir.join("run").join(name);
        match fs::read_to_string(&path) {
            Ok(text) => {
                let outcome = stored.set(name, text.trim());
                outcome.with_context(|| format!("bad value in {}", path.display()))?;
            }
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("cannot read {}: {error}", path.display());
            }
            // An earlier version started the cluster, and did not have this option.
            Err(_) if name != "port-base" && dir.join("conf/n0.conf").exists() => {
                stored.set(name, default)?;
            }
            Err(_) => {}
        }
    }
    Ok(stored)
}

/// Keeps symbolic links where it can, so that output has the path that the user typed.
fn absolute(dir: &Path) -> Result<String> {
    let path = if dir.components().any(|it| it == Component::ParentDir) {
        fs::canonicalize(dir)
    } else {
        std::path::absolute(dir).map(|it| it.components().collect())
    };
    let path = path.with_context(|| format!("cannot resolve {}", dir.display()))?;
    let text = path.to_str().map(str::to_owned);
    text.with_context(|| format!("{} is not valid UTF-8; use another --dir", path.display()))
}

fn create_dir(path: &Path) -> Result<()> {
    fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

pub(super) fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// Whether both paths lead to the same existing file.
pub(super) fn is_same_file(a: &Path, b: &Path) -> bool {
    matches!((fs::canonicalize(a), fs::canonicalize(b)), (Ok(a), Ok(b)) if a == b)
}
