//! The folder, files and ports of `raftmq try`, and the confs of its processes.

use std::fs;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use raftmq_proto::properties_file;

/// Members of the group.
pub(crate) const MEMBERS: u16 = 3;
/// Name of the group.
pub(crate) const GROUP: &str = "RaftNode00";
/// Highest port that the nameserver may have: the other ports are up to 53 above it.
pub(crate) const BASE_MAX: u16 = u16::MAX - 53;

/// The folder and the ports.
#[derive(Debug, Clone)]
pub(crate) struct TryLayout {
    pub(crate) folder: PathBuf,
    /// Port of the nameserver. All others follow from it.
    pub(crate) base: u16,
}

impl TryLayout {
    /// Address of the nameserver.
    pub(crate) fn nameserver(&self) -> String {
        format!("127.0.0.1:{}", self.base)
    }

    /// Address at which clients and tools reach a member.
    pub(crate) fn member(&self, number: u16) -> String {
        format!("127.0.0.1:{}", self.base + 11 + 10 * number)
    }

    /// The gRPC port that follows the leader. With the default ports it is that of RocketMQ's proxy.
    pub(crate) fn grpc_port(&self) -> u16 {
        if self.base == 9876 {
            8081
        } else {
            self.base + 7
        }
    }

    /// The port of the web console.
    pub(crate) fn console_port(&self) -> u16 {
        if self.base == 9876 {
            8080
        } else {
            self.base + 8
        }
    }

    /// The gRPC address, unless a kept config file is from a version without one.
    pub(crate) fn grpc(&self) -> Option<String> {
        let conf = properties_file::parse(&fs::read(self.conf("n0")).ok()?);
        let port = properties_file::clean_value(conf.value("leaderEndpointGrpcPort")?);
        Some(format!("127.0.0.1:{port}"))
    }

    fn peer(&self, number: u16) -> u16 {
        self.base + 41 + number
    }

    /// The conf of `namesrv`, `n0`, `n1` or `n2`.
    pub(crate) fn conf(&self, name: &str) -> PathBuf {
        self.folder.join("conf").join(format!("{name}.conf"))
    }

    /// File for the output of a process.
    pub(crate) fn output(&self, name: &str) -> PathBuf {
        self.folder.join("logs").join(format!("{name}.out"))
    }

    /// Writes the confs that are missing. Those that are there are kept: a member's settings belong to its store.
    pub(crate) fn write_confs(&mut self) -> Result<()> {
        for part in ["conf", "logs"] {
            let folder = self.folder.join(part);
            let made = fs::create_dir_all(&folder);
            made.with_context(|| format!("create {}", folder.display()))?;
        }
        self.folder = fs::canonicalize(&self.folder).context("find the folder")?;
        let folder = in_conf(&self.folder)?;
        let text = format!(
            "listenPort={}\nkvConfigPath={folder}/namesrv/kvConfig.json\n\
             configStorePath={folder}/namesrv/namesrv.properties\nmetricsPromExporterPort={}\n",
            self.base,
            self.base + 50,
        );
        write(&self.conf("namesrv"), &text)?;
        let peers = (0..MEMBERS).map(|number| format!("n{number}-127.0.0.1:{}", self.peer(number)));
        let peers = peers.collect::<Vec<_>>().join(";");
        for number in 0..MEMBERS {
            let port = self.base + 11 + 10 * number;
            let (endpoint, figures) = (self.base + 5, self.base + 51 + number);
            let text = format!(
                "brokerClusterName=RaftCluster\nbrokerName={GROUP}\ndLegerGroup={GROUP}\nenableDLegerCommitLog=true\n\
                 dLegerPeers={peers}\ndLegerSelfId=n{number}\nlistenPort={port}\nbrokerIP1=127.0.0.1\n\
                 leaderEndpoint=127.0.0.1:{endpoint}\nnamesrvAddr={}\nstorePathRootDir={folder}/n{number}\n\
                 enablePropertyFilter=true\nshutdownForwardMs=0\nmetricsPromExporterPort={figures}\n\
                 grpcServerPort=0\nleaderEndpointGrpcPort={}\n",
                self.nameserver(),
                self.grpc_port(),
            );
            write(&self.conf(&format!("n{number}")), &text)?;
        }
        Ok(())
    }

    /// Reports a port that is taken, before several processes fail because of it.
    pub(crate) fn check_ports(&self) -> Result<()> {
        let members =
            (0..MEMBERS).flat_map(|number| [self.base + 11 + 10 * number, self.peer(number)]);
        for port in std::iter::once(self.base).chain(members) {
            match TcpListener::bind(("127.0.0.1", port)) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => bail!(
                    "port {port} is taken, perhaps by another try or a fast-try cluster; --port-base chooses other ports"
                ),
                // Any other error is better told by the program that needs the port.
                Ok(_) | Err(_) => {}
            }
        }
        Ok(())
    }
}

/// The folder as a conf has to write it.
fn in_conf(folder: &Path) -> Result<String> {
    let text = folder.to_str().unwrap_or_default();
    let line = properties_file::format("folder", &format!("{text}/n0"));
    let parsed = properties_file::parse(line.as_bytes());
    let read = parsed.value("folder").map(properties_file::clean_value);
    let written = line
        .strip_prefix("folder=")
        .and_then(|line| line.strip_suffix("/n0\n"));
    match written {
        Some(written) if !text.is_empty() && read == Some(&format!("{text}/n0")) => {
            Ok(written.to_owned())
        }
        // A blank before # or //, for example, begins a comment.
        _ => bail!(
            "a conf cannot name the folder {}: choose another one with --dir",
            folder.display()
        ),
    }
}

/// Settings that a kept conf must share with the one that would be written: they follow from `--port-base` and `--dir`.
const FIXED: [&str; 4] = [
    "listenPort",
    "kvConfigPath",
    "configStorePath",
    "storePathRootDir",
];

/// Writes a conf if it does not exist. An existing one with another port, or with paths in another folder, is an error: after a move of
/// the folder, the processes would go on working in the old place.
fn write(path: &Path, text: &str) -> Result<()> {
    let context = || format!("write {}", path.display());
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            fs::write(path, text).with_context(context)
        }
        Err(error) => Err(error).with_context(context),
        Ok(found) => {
            for key in FIXED {
                let value = |text: &str| {
                    let parsed = properties_file::parse(text.as_bytes());
                    parsed.value(key).map(str::to_owned)
                };
                let kept = value(&found);
                if kept != value(text) {
                    bail!(
                        "{} says {key}={}: start with the same --port-base and --dir, or with another --dir",
                        path.display(),
                        kept.unwrap_or_default()
                    );
                }
            }
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kept_confs_must_fit_port_and_folder() {
        let parent = tempfile::tempdir().unwrap();
        let layout = |folder: &str, base| TryLayout {
            folder: parent.path().join(folder),
            base,
        };
        layout("a", 9000).write_confs().unwrap();
        layout("a", 9000).write_confs().unwrap();
        let refused = |mut layout: TryLayout| layout.write_confs().unwrap_err().to_string();
        let other_port = refused(layout("a", 9001));
        assert!(other_port.contains("says listenPort=9000:"), "{other_port}");
        fs::rename(parent.path().join("a"), parent.path().join("b")).unwrap();
        let moved = refused(layout("b", 9000));
        assert!(moved.contains("says kvConfigPath="), "{moved}");
        fs::remove_file(layout("b", 9000).conf("namesrv")).unwrap();
        let moved = refused(layout("b", 9000));
        assert!(moved.contains("says storePathRootDir="), "{moved}");
    }

    /// The processes must work in the folder that was given, and in no other.
    #[test]
    fn confs_name_the_folder_whatever_it_is_called() {
        let parent = tempfile::tempdir().unwrap();
        for name in [
            "a b",
            "a\\b",
            "ä=b:c",
            "a # b",
            "a // b",
            "a\u{2003}b",
            "a ",
        ] {
            let folder = parent.path().join(name);
            let mut layout = TryLayout {
                folder: folder.clone(),
                base: 9000,
            };
            if let Err(refused) = layout.write_confs() {
                let refused = refused.to_string();
                assert!(refused.contains("--dir"), "{name:?}: {refused}");
                continue;
            }
            let conf = properties_file::parse(&fs::read(layout.conf("n0")).unwrap());
            let root = properties_file::clean_value(conf.value("storePathRootDir").unwrap());
            let found = fs::canonicalize(&folder).unwrap().join("n0");
            assert_eq!(Path::new(root), found, "{name:?}");
            layout.write_confs().unwrap();
        }
    }
}
