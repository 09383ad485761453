//! A real S3 server for the archive (`tests/seaweedfs.sh`), behind a proxy that injects faults.
//!
//! Tests reach the objects through SeaweedFS's file API, so they share no client with the broker.
//! With `$RAFTMQ_MINIO`, the server is MinIO (`tests/minio.sh`), and the proxy throttles.

mod http;
mod proxy;

use std::io::{BufReader, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tempfile::TempDir;

use crate::binaries::crate_dir;
use crate::cluster::Options;
use crate::ports::free_port;
use crate::process::{Process, tail};
use crate::wait::wait_ok;
use http::Message;
pub use proxy::{Counts, Mode, Proxy, Stage, Trap};

const ACCESS_KEY: &str = "archive-tests";
/// `archiveSecretKey`.
pub const SECRET_KEY: &str = "k7Qm2/not+for/logs9Zx";
const BUCKET: &str = "raftmq";
/// The path of `archiveUrl`.
const PREFIX: &str = "history";
const WITHIN: Duration = Duration::from_secs(60);

fn is_minio() -> bool {
    std::env::var_os("RAFTMQ_MINIO").is_some()
}

fn script() -> Command {
    Command::new(crate_dir().join(if is_minio() {
        "minio.sh"
    } else {
        "seaweedfs.sh"
    }))
}

/// Fails with the reason if the server is not installed.
pub fn find() -> Result<()> {
    let output = script().arg("find").output().context("run seaweedfs.sh")?;
    let reason = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}", reason.trim());
    Ok(())
}

/// A server with one bucket. Objects are named relative to `archiveUrl`.
#[derive(Debug)]
pub struct S3 {
    /// All requests of brokers pass it.
    pub proxy: Proxy,
    /// The server.
    pub process: Process,
    filer_port: u16,
    _directory: TempDir,
}

impl S3 {
    /// Returns once the server stores objects.
    pub fn start() -> Result<S3> {
        let (directory, mut ports) = (tempfile::tempdir()?, Vec::new());
        for _ in 0..4 {
            let port = free_port()?;
            ports.extend([port, port - 2]);
        }
        let mut command = script();
        command.arg("serve").arg(directory.path());
        command.args([ACCESS_KEY, SECRET_KEY]);
        command.args(ports.iter().map(u16::to_string));
        let s3 = S3 {
            proxy: Proxy::start(ports[0], is_minio())?,
            process: Process::spawn(command, &directory.path().join("log"))?,
            filer_port: ports[usize::from(!is_minio())],
            _directory: directory,
        };
        let ready = wait_ok("the S3 server", WITHIN, Duration::from_millis(50), || {
            TcpStream::connect((Ipv4Addr::LOCALHOST, ports[0]))?;
            // Creates the bucket and its volumes.
            s3.call("PUT", "ready", b"ready")?.context("no bucket")
        });
        ready.with_context(|| tail(s3.process.log(), 20))?;
        Ok(s3)
    }

    /// Adds the settings that make a group archive here.
    pub fn configure(&self, options: Options) -> Options {
        let endpoint = format!("http://127.0.0.1:{}", self.proxy.port);
        options
            .with("archiveUrl", &format!("s3://{BUCKET}/{PREFIX}"))
            .with("archiveEndpoint", &endpoint)
            .with("archiveRegion", "us-east-1")
            .with("archiveAccessKey", ACCESS_KEY)
            .with("archiveSecretKey", SECRET_KEY)
    }

    /// The body of the response; `None` for the status 404.
    fn call(&self, method: &str, path: &str, body: &[u8]) -> Result<Option<Vec<u8>>> {
        let mut filer = TcpStream::connect((Ipv4Addr::LOCALHOST, self.filer_port))?;
        filer.set_read_timeout(Some(WITHIN))?;
        let root = if is_minio() { "" } else { "/buckets" };
        let head = format!(
            "{method} {root}/{BUCKET}/{path} HTTP/1.1\r\nHost: 127.0.0.1\r\n\
             Accept: application/json\r\nContent-Length: {}\r\n\r\n",
            body.len()
        );
        filer.write_all(&[head.as_bytes(), body].concat())?;
        let response = Message::read(&mut BufReader::new(filer), true)?;
        let status = response.word(1);
        if status == "404" {
            return Ok(None);
        }
        ensure!(status.starts_with('2'), "{method} {path}: status {status}");
        Ok(Some(response.body))
    }

    /// The objects in a directory, in the order of their names.
    pub fn list(&self, directory: &str) -> Result<Vec<String>> {
        if is_minio() {
            return self.list_by_s3(directory);
        }
        let path = format!("{PREFIX}/{directory}/?limit=100000");
        let Some(listing) = self.call("GET", &path, b"")? else {
            return Ok(Vec::new());
        };
        let listing: Value = serde_json::from_slice(&listing).context("a listing")?;
        let name = |entry: &Value| {
            let (_, name) = entry["FullPath"].as_str()?.rsplit_once('/')?;
            Some(format!("{directory}/{name}"))
        };
        let entries = listing["Entries"].as_array().into_iter().flatten();
        entries.map(|it| name(it).context("a name")).collect()
    }

    fn list_by_s3(&self, directory: &str) -> Result<Vec<String>> {
        let (mut names, key) = (Vec::<String>::new(), format!("<Key>{PREFIX}/"));
        loop {
            let after = names
                .last()
                .map(|it| format!("&marker={PREFIX}/{it}"))
                .unwrap_or_default();
            let page = self.call("GET", &format!("?prefix={PREFIX}/{directory}/{after}"), b"")?;
            let page = String::from_utf8(page.context("no bucket")?)?;
            let found = page
                .split(&key)
                .skip(1)
                .filter_map(|it| it.split('<').next());
            names.extend(found.map(str::to_owned));
            if !page.contains("<IsTruncated>true") {
                return Ok(names);
            }
        }
    }

    /// Reads an object.
    pub fn get(&self, name: &str) -> Result<Vec<u8>> {
        let object = self.call("GET", &format!("{PREFIX}/{name}"), b"")?;
        object.with_context(|| format!("there is no object {name}"))
    }

    /// Creates or replaces an object.
    pub fn put(&self, name: &str, content: &[u8]) -> Result<()> {
        let path = format!("{PREFIX}/{name}");
        self.call("PUT", &path, content).map(drop)
    }

    /// Deletes an object.
    pub fn delete(&self, name: &str) -> Result<()> {
        let path = format!("{PREFIX}/{name}");
        self.call("DELETE", &path, b"").map(drop)
    }
}
