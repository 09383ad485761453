//! The effective value of every known key: defaults, then the file, with a warning for whatever was not understood.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use raftmq_proto::properties_file::{self, Parsed};
use raftmq_proto::units::{Unit, has_suffix};
use raftmq_remoting::mentions_secret;
use raftmq_server::config::{HIDDEN, Warning};

use super::keys::{self, Kind, Use};
use super::{ConfigError, refused};

/// Key → value text. Holds every known key and the unknown ones of the file, as the Java broker shows them.
#[derive(Clone, Default, derive_more::Debug)]
#[debug("{:?}", self.all())]
pub struct Values {
    given: BTreeMap<String, String>,
    /// Where a key was given: on a line of the file, or in the proxy's file.
    origins: BTreeMap<String, String>,
    /// Keys that the command line names: its values override those of the file.
    on_command_line: BTreeSet<String>,
    /// The numbers that have a suffix, as they were written.
    pub(super) with_suffix: BTreeMap<&'static str, String>,
    /// One line for each setting that does not do what its author may expect.
    pub warnings: Vec<String>,
    /// The warnings about values that cannot be used as they are, without the part that says what is done instead.
    mistakes: Vec<String>,
}

/// A value, masked if it is a secret. An unknown key may be a misspelt one, or a line of a JSON
/// value that was broken in two.
fn shown<'a>(name: &str, value: &'a str) -> &'a str {
    let is_unknown = || keys::find(name).is_none();
    let is_secret = mentions_secret(name) || (mentions_secret(value) && is_unknown());
    match is_secret && !value.is_empty() {
        true => HIDDEN,
        false => value,
    }
}

impl Values {
    /// Takes what a parsed file says.
    ///
    /// # Errors
    /// An invalid value of a strict key.
    pub fn from_file(parsed: &Parsed) -> Result<Values, ConfigError> {
        let mut values = Values::default();
        Warning::of_syntax(parsed).for_each(|warning| values.warn(warning));
        for entry in parsed.effective() {
            // A spreadsheet puts a line into quotes when it has a comma.
            let quoted = entry.key.strip_prefix('"');
            let quoted = quoted.zip(properties_file::trim_blanks(&entry.value).strip_suffix('"'));
            let (key, value) = quoted.unwrap_or((&entry.key, &entry.value));
            if let Some(warning) = keys::table().overridden(key, parsed) {
                values.warn(warning);
                continue;
            }
            let taken = values.take(key, value);
            let (name, _) = keys::resolve(key);
            values.set_origin(name, format!("line {}", entry.line));
            taken.map_err(|error| values.locate(error))?;
        }
        Ok(values)
    }

    /// Takes a setting of the command line.
    ///
    /// # Errors
    /// An invalid value of a strict key.
    pub fn take_from_command_line(
        &mut self,
        written: &str,
        value: &str,
    ) -> Result<(), ConfigError> {
        let (name, _) = keys::resolve(properties_file::trim_blanks(written));
        self.on_command_line.insert(name.to_owned());
        self.take(written, value)
    }

    /// Whether the command line names the key.
    pub fn is_on_command_line(&self, name: &str) -> bool {
        self.on_command_line.contains(name)
    }

    /// Warns of a value that cannot be taken as it is, and says what is done instead.
    pub(super) fn mistake(&mut self, what: String, instead: &str) {
        self.warn(Warning::invalid(what, instead));
    }

    fn warn(&mut self, warning: Warning) {
        self.warnings.push(warning.to_string());
        self.mistakes
            .extend(warning.fallback.and(Some(warning.problem)));
    }

    /// The first mistake since the last call; forgets all of them.
    pub(super) fn take_mistake(&mut self) -> Option<String> {
        std::mem::take(&mut self.mistakes).into_iter().next()
    }

    /// Takes a setting as it is written in the conf.
    ///
    /// # Errors
    /// An invalid value of a strict key.
    pub fn take(&mut self, written: &str, value: &str) -> Result<(), ConfigError> {
        let written = properties_file::trim_blanks(written);
        let (name, is_guessed) = keys::resolve(written);
        if is_guessed {
            self.warnings.push(format!(
                "configuration key {written} is read as {name}; correct its letter case"
            ));
        }
        if name != written && self.given.contains_key(name) {
            let text = format!(
                "configuration key {written} is another spelling of {name}, which is set too; using {written}"
            );
            self.warnings.push(text);
        }
        let Some(key) = keys::find(name) else {
            if !keys::REMOVED.contains(&name) {
                self.warn(Warning::unknown(name));
            }
            self.given.insert(name.to_owned(), value.to_owned());
            return Ok(());
        };
        let text = properties_file::clean_value(value);
        let value = match key.kind {
            Kind::Int | Kind::In(_) => match self.checked_number(key, text)? {
                Some(number) => number,
                None => return Ok(()),
            },
            Kind::Flag => {
                if let Some(warning) = Warning::of_flag(name, text) {
                    if key.is_strict {
                        return Err(refused(key.name, text, "true or false"));
                    }
                    self.warn(warning);
                }
                properties_file::boolean(text).to_string()
            }
            Kind::Text => text.to_owned(),
            Kind::Folder => self.folder(name, properties_file::trim_blanks(value), text),
        };
        let shown = shown(name, &value);
        match key.usage {
            Use::Later if value != key.default => self.warnings.push(format!(
                "configuration key {name} = '{shown}': this version does not support the feature; it has no effect"
            )),
            Use::NotApplicable if !value.eq_ignore_ascii_case(key.default) => {
                self.warnings.push(format!(
                    "configuration key {name} = '{shown}' does not apply to a Raft group; it has no effect"
                ));
            }
            _ => {}
        }
        self.given.insert(name.to_owned(), value);
        Ok(())
    }

    /// A number without its suffix; `None` if the default applies instead.
    fn checked_number(
        &mut self,
        key: &keys::Key,
        text: &str,
    ) -> Result<Option<String>, ConfigError> {
        let (name, unit) = (key.name, key.kind.unit().unwrap_or(Unit::Count));
        self.with_suffix.remove(name);
        match unit.parse(text) {
            None | Some(..0) if key.is_strict => Err(refused(name, text, unit.allowed())),
            None => {
                let allowed = unit.allowed();
                let default = Some(key.default).filter(|it| !it.is_empty());
                let what = format!("configuration key {name} = '{text}' is not {allowed}");
                let instead = format!("using the default: {}", default.unwrap_or("computed"));
                self.mistake(what, &instead);
                Ok(None)
            }
            Some(number) if has_suffix(text) => {
                self.with_suffix.insert(name, text.to_owned());
                Ok(Some(number.to_string()))
            }
            Some(_) => Ok(Some(text.to_owned())),
        }
    }

    /// The folder that a path means. The member's store may have been created under another reading of the same text: with quotes
    /// and comments as parts of the path, or also with each byte taken for a character. If there is such a folder, it is used.
    fn folder(&mut self, name: &str, written: &str, meant: &str) -> String {
        let by_bytes: String = written.bytes().map(char::from).collect();
        let is_there = |path: &&str| !path.is_empty() && Path::new(path).is_dir();
        let found = [&*by_bytes, written].into_iter().find(is_there);
        let path = found.unwrap_or(meant);
        if path != meant {
            self.warnings.push(format!(
                "configuration key {name}: using the existing directory '{path}' instead of '{meant}'"
            ));
        }
        path.to_owned()
    }

    /// Records where a key was given, for [`locate`](Self::locate).
    pub(super) fn set_origin(&mut self, name: &str, origin: String) {
        self.origins.insert(name.to_owned(), origin);
    }

    /// Says where the key of an error was given.
    pub fn locate(&self, error: ConfigError) -> ConfigError {
        match error.key.and_then(|key| self.origins.get(key)) {
            Some(origin) => ConfigError {
                text: format!("{origin}: {}", error.text),
                ..error
            },
            None => error,
        }
    }

    /// Sets a key from the command line or from a computed default.
    pub fn set(&mut self, name: &str, value: impl Into<String>) {
        self.given.insert(name.to_owned(), value.into());
    }

    /// Whether the file or the command line names the key.
    pub fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    /// The text of a key: given, or its default (empty when it has none).
    pub fn text(&self, name: &str) -> &str {
        match self.given.get(name) {
            Some(value) => value,
            None => keys::find(name).map_or("", |key| key.default),
        }
    }

    /// The text of a key, absent when empty.
    pub fn optional(&self, name: &str) -> Option<&str> {
        Some(self.text(name)).filter(|text| !text.is_empty())
    }

    /// The same, and absent too when only its default applies.
    pub(super) fn stated(&self, name: &str) -> Option<&str> {
        self.optional(name).filter(|_| self.is_given(name))
    }

    /// A flag.
    pub fn flag(&self, name: &str) -> bool {
        properties_file::boolean(self.text(name))
    }

    /// A number brought into `min..=max`, with a warning when it lay outside.
    pub fn number(&mut self, name: &str, min: i64, max: i64) -> i64 {
        let given = properties_file::integer(self.text(name)).unwrap_or(min);
        let value = given.clamp(min, max);
        if value != given {
            self.mistake(
                format!("configuration key {name} = '{given}' is outside {min} to {max}"),
                &format!("using {value}"),
            );
            self.set(name, value.to_string());
        }
        value
    }

    /// A [`number`](Self::number) whose `min` is not negative.
    pub(super) fn unsigned(&mut self, name: &str, min: i64, max: i64) -> u64 {
        self.number(name, min, max).unsigned_abs()
    }

    pub(super) fn count(&mut self, name: &str, min: i64, max: i64) -> usize {
        usize::try_from(self.number(name, min, max)).unwrap_or(usize::MAX)
    }

    pub(super) fn millis(&mut self, name: &str, min: i64, max: i64) -> Duration {
        Duration::from_millis(self.unsigned(name, min, max))
    }

    pub(super) fn seconds(&mut self, name: &str, min: i64, max: i64) -> Duration {
        Duration::from_secs(self.unsigned(name, min, max))
    }

    /// The error for a key whose value is not among the `allowed` ones.
    pub(super) fn rejected(&self, name: &'static str, allowed: &str) -> ConfigError {
        refused(name, self.text(name), allowed)
    }

    /// Every known key and every unknown key of the file with its effective value, by name.
    /// Secrets are masked.
    pub fn all(&self) -> BTreeMap<&str, &str> {
        let defaults = keys::KEYS.iter().map(|key| (key.name, key.default));
        let given = self.given.iter();
        let given = given.map(|(name, value)| (name.as_str(), shown(name, value)));
        defaults.chain(given).collect()
    }

    /// The keys that are read and obeyed, by name.
    pub fn important(&self) -> BTreeMap<&str, &str> {
        let obeyed = |name: &str| keys::find(name).is_some_and(keys::Key::is_obeyed);
        let mut all = self.all();
        all.retain(|name, _| obeyed(name));
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        Values::from_file(&properties_file::parse(text.as_bytes())).unwrap()
    }

    #[test]
    fn aliases_reach_the_key_they_stand_for() {
        let values =
            values("enableDLedgerCommitLog=true\ndLedgerPeers = n0-a:1\nbrokerIP=1.2.3.4\n");
        assert!(values.flag("enableDLegerCommitLog"));
        assert_eq!(values.text("dLegerPeers"), "n0-a:1");
        assert_eq!(values.text("brokerIP1"), "1.2.3.4");
        assert!(values.warnings.is_empty(), "{:?}", values.warnings);
    }

    #[test]
    fn suffixes_are_read_and_a_mistyped_retention_is_fatal() {
        let values = values("fileReservedTime = 30d\nmaxMessageSize=10MB\nflushStallMax=2m");
        let texts =
            ["fileReservedTime", "maxMessageSize", "flushStallMax"].map(|it| values.text(it));
        assert_eq!(texts, ["720", "10485760", "120000"]);
        assert_eq!(values.warnings, [""; 0]);
        for key in [
            "fileReservedTime",
            "archiveDeleteDelaySeconds",
            "minLiteTTl",
            "transactionCheckMax",
        ] {
            for text in ["", "-1", "1w", "72O", "1.5"] {
                let error = Values::default().take(key, text).unwrap_err().to_string();
                assert!(error.contains(&format!("{key} = '{text}'")), "{error}");
            }
        }
    }

    #[test]
    fn names_unknown_keys_bad_numbers_and_features_that_do_not_exist() {
        let values = values(
            "listenprt=1\nmaxMessageSize=4X\nmaxTopicLength=200\nbrokerRole=SLAVE\nslaveReadEnable=yes\n",
        );
        let text = values.warnings.join("\n");
        for part in [
            "listenprt is not known",
            "maxMessageSize = '4X' is not a whole number of bytes",
            "10MB; using the default: 4194304",
            "maxTopicLength = '200': this version does not support the feature",
            "brokerRole = 'SLAVE' does not apply",
            "slaveReadEnable = 'yes' is not true or false",
        ] {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert_eq!(values.text("maxMessageSize"), "4194304");
        assert_eq!(values.text("listenprt"), "1");
    }

    /// However a setting is typed, it is the same setting.
    #[test]
    fn blanks_quotes_comments_and_letter_case_do_not_matter() {
        for text in [
            "listenPort=30911 ",
            "listenPort = \"30911\"",
            "listenPort=30911 # clients",
            "LISTENPORT=30911",
            "\"listenPort=30911\"",
            "listenPort\u{a0}=\u{a0}30911\u{a0}",
        ] {
            assert_eq!(values(text).text("listenPort"), "30911", "{text}");
        }
        for text in [
            "enableDLegerCommitLog=true ",
            "enabledledgercommitlog=TRUE",
            "enableDLegerCommitLog='true' # yes",
        ] {
            assert!(values(text).flag("enableDLegerCommitLog"), "{text}");
        }
    }

    #[test]
    fn a_flag_that_decides_about_the_group_is_never_guessed_at() {
        let parsed = properties_file::parse(b"# group\nenableDLedgerCommitLog=ture\n");
        let error = Values::from_file(&parsed).unwrap_err().to_string();
        for part in [
            "line 2: ",
            "enableDLegerCommitLog = 'ture'",
            "true or false",
        ] {
            assert!(error.contains(part), "{part} in {error}");
        }
    }

    /// A store may have been created under a path that was read in another way.
    #[test]
    fn a_folder_that_is_there_counts() {
        let dir = tempfile::tempdir().unwrap();
        let root = |value: &str| {
            let text = format!("storePathRootDir={}/{value}\n", dir.path().display());
            let path = values(&text).text("storePathRootDir").to_owned();
            path.rsplit_once('/').unwrap().1.to_owned()
        };
        assert_eq!(root("caf\u{e9} # disk"), "caf\u{e9}");
        std::fs::create_dir(dir.path().join("caf\u{c3}\u{a9}")).unwrap();
        assert_eq!(root("caf\u{e9}"), "caf\u{c3}\u{a9}");
        std::fs::create_dir(dir.path().join("a # b")).unwrap();
        assert_eq!(root("a # b"), "a # b");
    }

    #[test]
    fn secrets_are_never_shown() {
        let text = b"initAuthenticationUser={\"username\":\"a\",\n\"password\":\"hunter2\"}\n\
            innerClientAuthenticationCredentials={\"secretKey\":\"hunter2\xe9\"}\n\
            initAuthUser={\"password\":\"hunter2\"}\ntlsKeyPassword=hunter2\n\
            tls.client.keyPassword=hunter2\ntlsKeyPath=/run/secrets/key\n";
        let values = Values::from_file(&properties_file::parse(text)).unwrap();
        let shown = format!("{values:?} {:?} {:?}", values.important(), values.warnings);
        assert!(!shown.contains("hunter2"), "{shown}");
        assert_eq!(values.all()["tls.server.keyPath"], "/run/secrets/key");
        assert_eq!(values.text("tls.client.keyPassword"), "hunter2");
    }

    #[test]
    fn no_two_keys_differ_in_their_letter_case_only() {
        let mut names: Vec<String> = keys::KEYS
            .iter()
            .map(|key| key.name.to_lowercase())
            .chain(keys::ALIASES.iter().map(|(alias, _)| alias.to_lowercase()))
            .collect();
        let count = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), count);
    }

    #[test]
    fn stock_defaults_and_removed_keys_are_silent() {
        let values = values(
            "haListenPort=10912\nsendMessageThreadPoolNums=16\ncommercialEnable=true\nbrokerId=0\n",
        );
        assert!(values.warnings.is_empty(), "{:?}", values.warnings);
    }

    #[test]
    fn numbers_outside_their_range_are_brought_back_and_named() {
        let mut values = values("registerNameServerPeriod=5\n");
        assert_eq!(
            values.number("registerNameServerPeriod", 10_000, 60_000),
            10_000
        );
        assert!(values.warnings[0].contains("outside 10000 to 60000"));
    }
}
