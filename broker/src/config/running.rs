//! Settings that may change while a member runs (`updateBrokerConfig`): one owner, and views that always show the newest values.
//!
//! ```text
//! request ─▶ Running::change ─▶ checks as at the start ─▶ conf file
//!                                        │
//!                                        ▼
//!                     Live<PullSettings>, Live<SendSettings>, … ─▶ get()
//! ```
//!
//! Reads take no lock and copy nothing. Replaced settings are freed with their last reader.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::path::Path;
use std::sync::Arc;

use arc_swap::{ArcSwap, Guard};
use parking_lot::{Mutex, MutexGuard};
use raftmq_proto::properties_file;
use raftmq_server::config::check_request;

use super::advertised::{self, Advertised};
use super::conf_file::{self, WriteError};
use super::group_retention;
use super::keys::{self, Use};
use super::later::TransactionSettings;
use super::retention::RetentionSettings;
use super::values::Values;
use super::{PullSettings, QuerySettings, SendSettings, TopicSettings, checked};

/// How many characters of an unchecked text are repeated in an answer.
const SHOWN_MAX: usize = 100;

/// Keys and their values.
type Settings = BTreeMap<&'static str, String>;

/// All settings that may change at run time. A change replaces the whole struct.
#[derive(Debug, Clone, PartialEq)]
pub struct Changeable {
    /// The address told to clients.
    pub advertised: Advertised,
    /// What a send may carry.
    pub send: SendSettings,
    /// Which topics and groups exist by themselves, and which may be made by a request.
    pub topics: TopicSettings,
    /// What a pull may take and how long it is held.
    pub pull: PullSettings,
    /// What a query by key may find.
    pub query: QuerySettings,
    /// What stays in the commit log.
    pub retention: RetentionSettings,
    /// What the leader does with the archive.
    pub archive: raftmq_archive::Options,
    /// When transactions are checked, and given up.
    pub transactions: TransactionSettings,
}

/// A view of one part of the settings, always with the newest values.
pub struct Live<T: 'static> {
    owner: Arc<LiveSettings>,
    part: fn(&Changeable) -> &T,
}

impl<T: 'static> Live<T> {
    /// The view of one part.
    pub fn new(owner: &Arc<LiveSettings>, part: fn(&Changeable) -> &T) -> Live<T> {
        Live {
            owner: Arc::clone(owner),
            part,
        }
    }

    /// The current values.
    pub fn get(&self) -> Snapshot<T> {
        Snapshot {
            settings: self.owner.current.load(),
            part: self.part,
        }
    }

    /// The owner of the settings, which also changes them.
    pub fn owner(&self) -> &Arc<LiveSettings> {
        &self.owner
    }
}

/// One part of the settings, as it was when [`Live::get`] was called.
pub struct Snapshot<T: 'static> {
    settings: Guard<Arc<Changeable>>,
    part: fn(&Changeable) -> &T,
}

impl<T: 'static> Deref for Snapshot<T> {
    type Target = T;

    fn deref(&self) -> &T {
        (self.part)(&self.settings)
    }
}

impl<T: 'static> Clone for Live<T> {
    fn clone(&self) -> Self {
        Live::new(&self.owner, self.part)
    }
}

impl<T: fmt::Debug + 'static> fmt::Debug for Live<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        T::fmt(&self.get(), f)
    }
}

/// The owner of a member's settings that may change.
pub struct LiveSettings {
    current: ArcSwap<Changeable>,
    /// Held by a change until the conf file is written, so that the last of several changes is also the last one in the file.
    changing: Mutex<()>,
    /// Locked only for moments, as requests read them.
    texts: Mutex<Texts>,
    differences: Mutex<BTreeMap<&'static str, String>>,
}

/// The newest state as texts by key. Changes are checked with them, and tools are shown them.
struct Texts {
    /// This member's own values: those of its start, and the changes that were addressed to it.
    values: Values,
    /// The broker group's retention, which takes precedence.
    of_group: group_retention::Texts,
    /// Whether the group has been told the retention that this member started with.
    is_reported: bool,
    changes: i64,
    changed_ms: Option<i64>,
}

impl Texts {
    fn stated_retention(&self) -> group_retention::Texts {
        let given = group_retention::names().filter(|key| self.values.is_given(key));
        let text = |key: &str| (key.to_owned(), self.values.text(key).to_owned());
        given.map(text).collect()
    }

    /// `state`, with the group's retention in place of this member's.
    fn with_retention(&self, mut state: Changeable) -> Changeable {
        let mut values = self.values.clone();
        for (key, value) in &self.of_group {
            values.set(key, value.as_str());
        }
        state.retention = super::retention::retention(&mut values);
        state.transactions = super::later::transactions(&mut values);
        // Both sources were validated, so this cannot fail.
        if let Ok(options) = super::archive::options(&mut values, state.retention.options.reserved)
        {
            state.archive = options;
        }
        state
    }

    fn in_force(&self, key: &str) -> &str {
        let of_group = self.of_group.get(key);
        of_group.map_or_else(|| self.values.text(key), String::as_str)
    }
}

/// Why a change is refused. None of its settings are in force then.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// A key that cannot be changed at run time.
    #[error("configuration key {key} cannot be changed at run time: {why}")]
    Forbidden {
        /// The key as it was written.
        key: String,
        /// The reason.
        why: &'static str,
    },
    /// A value that the start would refuse or correct, or a request that cannot be read.
    #[error("{0}")]
    Invalid(String),
}

/// A change that is in force.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changed {
    /// Keys and their new values, by name.
    pub settings: BTreeMap<&'static str, String>,
    /// Why the new values are lost when the member is started again; `None` if they are kept.
    pub lost_at_restart: Option<String>,
}

impl LiveSettings {
    /// Begins with the settings that were read at the start.
    pub(super) fn new(state: Changeable, mut values: Values) -> Arc<LiveSettings> {
        values.warnings.clear();
        drop(values.take_mistake());
        Arc::new(LiveSettings {
            current: ArcSwap::from_pointee(state),
            changing: Mutex::default(),
            texts: Mutex::new(Texts {
                values,
                of_group: BTreeMap::new(),
                is_reported: false,
                changes: 0,
                changed_ms: None,
            }),
            differences: Mutex::default(),
        })
    }

    /// The keys that may change at run time, with their newest values.
    pub fn texts(&self) -> BTreeMap<&'static str, String> {
        let texts = self.texts.lock();
        let keys = keys::KEYS.iter();
        keys.filter(|key| key.usage == Use::Changeable)
            .map(|key| (key.name, texts.in_force(key.name).to_owned()))
            .collect()
    }

    /// How often settings were changed, and when for the last time (ms since 1970).
    pub fn changes(&self) -> (i64, Option<i64>) {
        let texts = self.texts.lock();
        (texts.changes, texts.changed_ms)
    }

    /// In which settings the members of the group differ, as its leader has found: by key, with each member's value.
    pub fn differences(&self) -> MutexGuard<'_, BTreeMap<&'static str, String>> {
        self.differences.lock()
    }

    /// Changes the settings that `request` names, in the format of a properties file: all of them or none. They are in force at once,
    /// and are written to the conf file that the member was started with, if there is one. Blocks on the disk.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub fn change(
        &self,
        request: &[u8],
        file: Option<&Path>,
        now_ms: i64,
    ) -> Result<Changed, ChangeError> {
        let _one_at_a_time = self.changing.lock();
        let (values, state, settings) = self.validate(request)?;
        if settings.is_empty() {
            return Ok(Changed::default());
        }
        let lost_at_restart = keep(&settings, &values, file)?;
        self.publish(values, state, now_ms);
        Ok(Changed {
            settings,
            lost_at_restart,
        })
    }

    /// The settings that [`change`](Self::change) would change. Changes nothing.
    pub(crate) fn check(&self, request: &[u8]) -> Result<Settings, ChangeError> {
        self.validate(request).map(|(.., settings)| settings)
    }

    /// Puts the group's `brokerPermission` in force. The config file keeps its own value.
    pub(crate) fn set_permission(&self, permission: i32, now_ms: i64) {
        let _one_at_a_time = self.changing.lock();
        let mut values = self.texts.lock().values.clone();
        values.set("brokerPermission", permission.to_string());
        let mut state = Changeable::clone(&self.current.load());
        state.send.permission = permission;
        self.publish(values, state, now_ms);
    }

    fn validate(&self, request: &[u8]) -> Result<(Values, Changeable, Settings), ChangeError> {
        let mut values = self.texts.lock().values.clone();
        let names = take(&mut values, request)?;
        if let Some(text) = super::archive::without_effect(&values, &names) {
            return Err(ChangeError::Invalid(text));
        }
        let state = checked::changeable(&mut values);
        let state = state.map_err(|error| ChangeError::Invalid(error.to_string()))?;
        if let Some(mistake) = values.take_mistake() {
            return Err(ChangeError::Invalid(mistake));
        }
        let text = |name| (name, values.text(name).to_owned());
        let settings = names.into_iter().map(text).collect();
        Ok((values, state, settings))
    }

    fn publish(&self, mut values: Values, state: Changeable, now_ms: i64) {
        values.warnings.clear();
        let mut texts = self.texts.lock();
        texts.values = values;
        texts.changes += 1;
        texts.changed_ms = Some(now_ms);
        self.current.store(Arc::new(texts.with_retention(state)));
    }

    /// The keys of the group's retention that this member's own settings name.
    pub(crate) fn stated_retention(&self) -> group_retention::Texts {
        self.texts.lock().stated_retention()
    }

    /// Records that the group knows the retention that this member started with.
    pub(crate) fn note_reported(&self) {
        self.texts.lock().is_reported = true;
    }

    /// Puts the retention in force that `read` returns. It gets this member's own values, whether
    /// they were reported, and the backup's window in force. Calls are serialized, so an older
    /// result never replaces a newer one.
    pub(crate) fn follow_group<E>(
        &self,
        read: impl FnOnce(group_retention::Texts, bool, &str) -> Result<group_retention::Texts, E>,
    ) -> Result<(), E> {
        let mut texts = self.texts.lock();
        let window = texts.in_force(group_retention::BACKUP_WINDOW);
        let of_group = read(texts.stated_retention(), texts.is_reported, window)?;
        if texts.of_group == of_group {
            return Ok(());
        }
        for (key, value) in of_group.iter().filter(|it| texts.in_force(it.0) != it.1) {
            tracing::info!(key, value, "adopting the broker group's retention");
        }
        texts.of_group = of_group;
        let state = Changeable::clone(&self.current.load());
        self.current.store(Arc::new(texts.with_retention(state)));
        Ok(())
    }

    /// Writes a setting to the config file, for the next start. Blocks on the disk.
    ///
    /// # Errors
    /// Why the next start would not have it.
    pub(crate) fn persist(
        &self,
        key: &'static str,
        value: &str,
        file: Option<&Path>,
    ) -> Result<(), String> {
        let _one_at_a_time = self.changing.lock();
        let values = self.texts.lock().values.clone();
        let setting = BTreeMap::from([(key, value.to_owned())]);
        let lost = keep(&setting, &values, file).map_err(|error| error.to_string())?;
        lost.map_or(Ok(()), Err)
    }
}

/// Takes the settings of a request that may change, and returns their names.
fn take(values: &mut Values, request: &[u8]) -> Result<Vec<&'static str>, ChangeError> {
    let parsed = properties_file::parse(request);
    check_request(&parsed).map_err(ChangeError::Invalid)?;
    let mut names = Vec::new();
    for entry in parsed.effective() {
        let written = properties_file::trim_blanks(&entry.key);
        let key = changeable(written, values.text("configBlackList"));
        let name = key.map_err(|why| ChangeError::Forbidden {
            key: shown(written),
            why,
        })?;
        if names.contains(&name) {
            let text = format!("configuration key {name} occurs twice, in two spellings");
            return Err(ChangeError::Invalid(text));
        }
        let taken = values.take(name, &entry.value);
        taken.map_err(|error| ChangeError::Invalid(error.to_string()))?;
        names.push(name);
    }
    Ok(names)
}

/// The name of a key that may change, or why it may not.
fn changeable(written: &str, black_list: &str) -> Result<&'static str, &'static str> {
    let name = at_run_time(written);
    let Some(key) = keys::find(name) else {
        return Err("it is not known");
    };
    let mut listed = black_list.split(';').map(str::trim);
    if listed.any(|listed| at_run_time(listed) == name) {
        return Err("it is on the configBlackList");
    }
    key.may_change().map(|()| key.name)
}

/// The key that a request means. RocketMQ advertises a changed `listenPort` without binding it,
/// which test containers use for their mapped port. Here the next start must not bind it either.
fn at_run_time(written: &str) -> &str {
    match keys::resolve(written).0 {
        "listenPort" => advertised::PORT,
        name => name,
    }
}

/// A text from a request, escaped and shortened for an answer and the log.
fn shown(text: &str) -> String {
    text.escape_debug().take(SHOWN_MAX).collect()
}

/// Writes settings into the conf file. Returns why they are lost when the member is started again; `None` if they are kept.
fn keep(
    settings: &BTreeMap<&'static str, String>,
    values: &Values,
    file: Option<&Path>,
) -> Result<Option<String>, ChangeError> {
    let Some(file) = file else {
        return Ok(Some(
            "the broker was started without a config file".to_owned(),
        ));
    };
    match conf_file::set(file, settings) {
        Ok(()) => {}
        Err(WriteError::Value(error)) => return Err(ChangeError::Invalid(error.to_string())),
        // The change is in force all the same: on a full disk an operator may shorten the retention to make room.
        Err(WriteError::File(error)) => {
            return Ok(Some(format!("cannot write {}: {error}", file.display())));
        }
    }
    let overruled = settings.keys().find(|name| values.is_on_command_line(name));
    Ok(overruled
        .map(|name| format!("the command line sets {name} too, and overrides the config file")))
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::process::Command;
    use std::sync::mpsc;
    use std::thread;
    use std::time::Duration;

    use super::super::checked::{Environment, read};
    use super::*;

    fn running(conf: &str) -> Live<SendSettings> {
        let config = read(conf.as_bytes(), &[], &Environment::default()).unwrap();
        config.node.send
    }

    #[test]
    fn a_change_is_seen_by_every_view_at_once_and_kept_in_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("b.conf");
        std::fs::write(
            &file,
            "# sizes\r\nMaxMessageSize=10 # small\r\nbrokerName=b\r\n",
        )
        .unwrap();
        let send = running("maxMessageSize=10\nbrokerName=b\n");
        let other = send.clone();
        let request = b"maxMessageSize= 20 \nregionId=K\xc3\xb6ln # 1\ntraceOn=FALSE\n";
        let changed = send.owner().change(request, Some(&file), 7).unwrap();
        assert_eq!(changed.lost_at_restart, None);
        assert_eq!((other.get().body_max, other.get().trace_on), (20, false));
        assert_eq!(other.get().region, "K\u{f6}ln");
        assert_eq!(
            std::fs::read_to_string(&file).unwrap(),
            "# sizes\r\nmaxMessageSize=20 # small\r\nbrokerName=b\r\nregionId=K\\u00F6ln\r\ntraceOn=false\r\n"
        );
        let again = read(&std::fs::read(&file).unwrap(), &[], &Environment::default()).unwrap();
        assert_eq!(*again.node.send.get(), *send.get());
        assert_eq!(send.owner().texts()["maxMessageSize"], "20");
        assert_eq!(send.owner().changes(), (1, Some(7)));
    }

    #[test]
    fn what_is_refused_changes_nothing_and_says_why() {
        let send = running("maxMessageSize=10\nconfigBlackList=traceOn\n");
        let refused = |request: &[u8]| {
            let error = send.owner().change(request, None, 0).unwrap_err();
            assert_eq!(
                (send.get().body_max, send.owner().changes().0),
                (10, 0),
                "{error}"
            );
            error
        };
        for (key, why) in [
            ("rocketmqHome", "config file"),
            ("brokerConfigPath", "config file"),
            ("filterServerNums", "no effect"),
            ("storePathRootDir", "config file"),
            ("flushDiskType", "config file"),
            ("traceon", "configBlackList"),
            ("no\\nSuch", "not known"),
        ] {
            let request = format!("maxMessageSize=20\n{key}=1\n");
            let error = refused(request.as_bytes());
            assert!(matches!(error, ChangeError::Forbidden { .. }), "{error}");
            let text = error.to_string();
            assert!(text.contains(key) && text.contains(why), "{text}");
        }
        let values: [(&[u8], &str); 8] = [
            (
                b"maxMessageSize=x",
                "maxMessageSize = 'x' is not a whole number",
            ),
            (b"maxMessageSize=20000000", "outside 1 to 15728640"),
            (
                b"maxMessageSize=20\nlongPollingEnable=yes",
                "not true or false",
            ),
            (b"maxMessageSize=20\nMAXMESSAGESIZE=30", "two spellings"),
            (b"maxMessageSize=20\nregionId=a\\u0001b", "regionId"),
            (b"maxMessageSize=20\nregionId=\\uzz", "line 2"),
            (b"maxMessageSize=20\nregionId=\xff", "line 2"),
            (b"maxMessageSize=20\ndeleteWhen=25", "'25' is not an hour"),
        ];
        for (request, why) in values {
            let text = refused(request).to_string();
            assert!(text.contains(why) && !text.contains(';'), "{text}");
        }
    }

    #[test]
    fn settings_are_read_while_a_change_waits_for_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("b.conf");
        let made = Command::new("mkfifo").arg(&file).status().unwrap();
        assert!(made.success());
        let send = running("maxMessageSize=10\n");
        let (owner, path) = (Arc::clone(send.owner()), file.clone());
        let change = thread::spawn(move || owner.change(b"maxMessageSize=20", Some(&path), 0));
        // The pipe opens once the change reads it, and the change reads until the pipe is closed.
        let pipe = File::options().write(true).open(&file).unwrap();
        let (owner, (tell, told)) = (Arc::clone(send.owner()), mpsc::channel());
        thread::spawn(move || tell.send(owner.texts()["maxMessageSize"].clone()));
        let text = told.recv_timeout(Duration::from_secs(10));
        drop(pipe);
        change.join().unwrap().unwrap();
        assert_eq!((text.as_deref(), send.get().body_max), (Ok("10"), 20));
    }

    #[test]
    fn a_limit_of_the_segment_is_one_at_run_time_too() {
        let send = running("mappedFileSizeCommitLog=11000000\n");
        let error = send.owner().change(b"maxMessageSize=8000000", None, 0);
        let text = error.unwrap_err().to_string();
        assert!(text.contains("maxMessageSize = 8000000"), "{text}");
    }

    #[test]
    fn changes_are_unlimited_and_free_the_old_settings() {
        let send = running("");
        let first = Arc::downgrade(&send.owner().current.load_full());
        for size in 1..=1100 {
            let request = format!("maxMessageSize={size}");
            let changed = send.owner().change(request.as_bytes(), None, 0).unwrap();
            let lost = changed.lost_at_restart.unwrap();
            assert!(lost.contains("without a config file"));
            assert_eq!(send.get().body_max, size);
        }
        assert!(first.upgrade().is_none());
    }
}
