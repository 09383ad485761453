//! Finds and parses the proxy's file.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use raftmq_proto::json;
use raftmq_proto::properties_file::in_bytes;
use raftmq_remoting::mentions_secret;
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use super::PATH_KEY;
use super::keys::{self, Class};
use crate::config::ConfigError;
use crate::config::checked::Environment;
use crate::config::values::Values;

const BELOW_HOME: &str = "conf/rmq-proxy.json";
const BYTES_MAX: u64 = 1024 * 1024;

/// What the file says. Has no `Debug`, as it holds passwords.
#[derive(Default)]
pub(super) struct ProxyFile {
    pub(super) path: String,
    /// The known keys that have a value, by RocketMQ's spelling.
    pub(super) entries: BTreeMap<&'static str, (Class, String)>,
    pub(super) warnings: Vec<String>,
}

/// The proxy's home directory, and its file. Only a file that nobody has named may be missing.
pub(super) fn find(
    values: &Values,
    environment: &Environment,
    has_proxy: bool,
) -> Result<(PathBuf, Option<ProxyFile>), ConfigError> {
    let property = |name| environment.java_property(name).map(PathBuf::from);
    let own_home = (environment.proxy_home.clone()).or_else(|| property("RMQ_PROXY_HOME"));
    let named = (values.optional(PATH_KEY).map(PathBuf::from))
        .or_else(|| property("com.rocketmq.proxy.configPath"))
        .or_else(|| own_home.as_ref().map(|home| home.join(BELOW_HOME)));
    let homes = [
        own_home,
        property("rocketmq.home.dir"),
        environment.rocketmq_home.clone(),
        values.optional("rocketmqHome").map(PathBuf::from),
    ];
    let mut homes: Vec<PathBuf> = homes.into_iter().flatten().collect();
    if homes.is_empty() && has_proxy {
        homes.extend(environment.working_dir.clone());
    }
    let first = homes.first().cloned().unwrap_or_default();
    if let Some(path) = named {
        return Ok((first, Some(ProxyFile::new(&path, read(&path))?)));
    }
    for home in homes {
        let path = home.join(BELOW_HOME);
        match read(&path) {
            // A link that leads nowhere, as to a volume that is not mounted, is not "no file".
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
                    && !path.is_symlink() => {}
            bytes => return Ok((home, Some(ProxyFile::new(&path, bytes)?))),
        }
    }
    Ok((first, None))
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let (mut bytes, file) = (Vec::new(), std::fs::File::open(path)?);
    if file.take(BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > BYTES_MAX {
        return Err(io::Error::other("larger than 1 MiB"));
    }
    Ok(bytes)
}

impl ProxyFile {
    fn new(path: &Path, bytes: io::Result<Vec<u8>>) -> Result<Self, ConfigError> {
        let mut file = Self {
            path: path.display().to_string(),
            entries: BTreeMap::new(),
            warnings: Vec::new(),
        };
        let bytes = bytes.map_err(|error| file.error(&format!("cannot be read: {error}")))?;
        let text = without_comments(&String::from_utf8_lossy(&in_bytes(&bytes)));
        let Members(members) = json::from_slice(text.as_bytes()).map_err(|error| {
            // The parser's message may quote a password.
            let before = text.bytes().take(error.position().unwrap_or_default());
            let place = match error.position() {
                Some(_) => format!("line {}", before.filter(|it| *it == b'\n').count() + 1),
                None => "a value without quotes".to_owned(),
            };
            file.error(&format!(
                "{place} is not valid JSON; the proxy's config is one object, such as \
                 {{\"grpcServerPort\": 8081}}"
            ))
        })?;
        for (written, value) in members {
            file.add(&written, value)?;
        }
        Ok(file)
    }

    fn add(&mut self, written: &str, value: Value) -> Result<(), ConfigError> {
        let Some((key, class)) = keys::find(written) else {
            let is_nested = value.is_object() || value.is_array();
            let unknown = format!("key {} is not known", written.escape_debug());
            if keys::concerns_security(written)
                || (is_nested && keys::concerns_security(&value.to_string()))
            {
                let text =
                    format!("{unknown}, and seems to concern security; correct or remove it");
                return Err(self.error(&text));
            }
            (self.warnings).push(format!("{}: {unknown}; it has no effect", self.path));
            return Ok(());
        };
        let text = match value {
            Value::String(text) if key == "tlsKeyPassword" => text,
            Value::String(text) => text.trim().to_owned(),
            // Generators may write 8081.0, which this prints as 8081.
            Value::Number(number) if number.is_f64() => {
                number.as_f64().unwrap_or_default().to_string()
            }
            // fastjson also takes an object where it expects a string that holds JSON.
            other => other.to_string(),
        };
        if self.text(key).is_some_and(|earlier| earlier != text) {
            let twice = format!("key {key} occurs twice, with different values");
            if class == Class::Security {
                return Err(self.error(&twice));
            }
            (self.warnings).push(format!("{}: {twice}; using the last one", self.path));
        }
        match text.is_empty() {
            true => self.entries.remove(key),
            false => self.entries.insert(key, (class, text)),
        };
        Ok(())
    }

    pub(super) fn text(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(|(_, text)| text.as_str())
    }

    /// A value that is neither true nor false is never guessed at.
    pub(super) fn flag(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        match self.text(key).map(str::to_ascii_lowercase).as_deref() {
            None => Ok(None),
            Some("true" | "1") => Ok(Some(true)),
            Some("false" | "0") => Ok(Some(false)),
            Some(_) => Err(self.rejected(key, "true or false")),
        }
    }

    pub(super) fn rejected(&self, key: &str, allowed: &str) -> ConfigError {
        let value = self.text(key).filter(|_| !mentions_secret(key));
        let value = value.unwrap_or("******");
        self.error(&format!("{key} = '{value}' is not allowed: {allowed}"))
    }

    pub(super) fn error(&self, text: &str) -> ConfigError {
        ConfigError {
            key: None,
            text: format!("proxy configuration {}: {text}", self.path),
        }
    }
}

/// The members of an object in their order, repeated ones included.
struct Members(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Members(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Members {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Outside of strings, removes the comments that fastjson allows, byte order marks, and the
/// whitespace that web pages add. Line numbers stay.
fn without_comments(text: &str) -> String {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut clean, mut rest) = (String::new(), text.as_str());
    while let Some(first) = rest.chars().next() {
        let is_comment = rest.starts_with("//") || rest.starts_with("/*");
        let length = match first {
            '"' | '\'' => {
                let mut is_escaped = false;
                let mut inner = rest.char_indices().skip(1);
                let end = inner.find(|&(_, next)| {
                    let is_end = next == first && !is_escaped;
                    is_escaped = next == '\\' && !is_escaped;
                    is_end
                });
                end.map(|(at, _)| at + 1)
            }
            '/' if rest.starts_with("//") => rest.find('\n'),
            '/' if is_comment => rest[2..].find("*/").map(|at| at + 4),
            _ => Some(first.len_utf8()),
        };
        let (token, after) = rest.split_at(length.unwrap_or(rest.len()));
        if is_comment || first.is_whitespace() || matches!(first, '\u{feff}' | '\u{200b}') {
            clean.push(' ');
            clean.extend(token.matches('\n'));
        } else {
            clean.push_str(token);
        }
        rest = after;
    }
    clean
}
