//! Remembers the broker groups that have registered, so that one without any member is noticed.
//!
//! They are a namespace of the KV config. So they survive restarts, anyone can read them, and only
//! an admin can remove one. Routes and cluster info never depend on them.
//!
//! Invariant: a group is removed only by an operator, or because its log has registered under
//! another name. One whose members all unregistered is as absent as one whose members died, because
//! its messages are just as unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use raftmq_proto::absent::KNOWN_GROUPS;
use raftmq_proto::adoption::LOG_IDS;
use raftmq_remoting::log_limited;
use tokio::sync::Notify;

use crate::kv_config::KvConfig;

/// Most groups, and most bytes of their names. The rest of the KV config is for other uses.
const GROUPS_MAX: usize = 4096;
const BYTES_MAX: usize = 1 << 20;

/// Cluster names by broker name.
type Groups = BTreeMap<String, String>;

pub(crate) struct KnownGroups {
    kv: Arc<KvConfig>,
    /// Groups that wait for the disk, which a registration must not do. At most [`GROUPS_MAX`].
    unsaved: Mutex<Groups>,
    /// Former names that wait for the disk. All are keys of the KV config.
    former: Mutex<BTreeSet<String>>,
    changed: Notify,
}

impl KnownGroups {
    pub(crate) fn new(kv: Arc<KvConfig>) -> Self {
        Self {
            kv,
            unsaved: Mutex::default(),
            former: Mutex::default(),
            changed: Notify::new(),
        }
    }

    pub(crate) fn all(&self) -> Groups {
        self.kv.namespace(KNOWN_GROUPS).unwrap_or_default()
    }

    /// Notes that a member of a group has registered. Does not block.
    pub(crate) fn note(&self, name: &str, cluster: &str) {
        self.former.lock().remove(name);
        if self.kv.value(KNOWN_GROUPS, name).as_deref() == Some(cluster) {
            return;
        }
        let mut unsaved = self.unsaved.lock();
        // A group that is left out here is noted at its next periodic registration.
        if unsaved.len() < GROUPS_MAX {
            unsaved.insert(name.to_owned(), cluster.to_owned());
        }
        self.changed.notify_one();
    }

    /// Forgets the names that are bound to a registered log, but no longer in use. A broker that is
    /// named after its host leaves one behind with each container. Does not block.
    pub(crate) fn forget_former_names(&self, log_id: &str, is_registered: impl Fn(&str) -> bool) {
        for name in self.kv.keys_with(LOG_IDS, log_id) {
            if !is_registered(&name) {
                self.former.lock().insert(name);
                self.changed.notify_one();
            }
        }
    }

    /// Saves groups as they are noted.
    pub(crate) async fn keep_saved(self: Arc<Self>) {
        loop {
            self.changed.notified().await;
            let this = Arc::clone(&self);
            drop(tokio::task::spawn_blocking(move || this.save()).await);
        }
    }

    /// Blocks on the disk.
    fn save(&self) {
        let former = std::mem::take(&mut *self.former.lock());
        let noted = std::mem::take(&mut *self.unsaved.lock());
        let count = noted.len();
        let admitted = admit(&self.all(), noted);
        if admitted.len() < count {
            log_limited!(
                warn,
                "too many broker groups to remember: run mqadmin forgetBrokerGroup for retired ones"
            );
        }
        if !admitted.is_empty()
            && let Err(error) = self.kv.extend(KNOWN_GROUPS, admitted)
        {
            log_limited!(warn, %error, "cannot save the known broker groups");
        }
        // After the noted names, because a member that replays its log has a former one briefly.
        let is_known = |name: &String| self.kv.value(KNOWN_GROUPS, name).is_some();
        for name in former.into_iter().filter(is_known) {
            match self.kv.delete(KNOWN_GROUPS, &name) {
                Ok(()) => tracing::info!(name, "broker group forgotten: its log has another name"),
                Err(error) => log_limited!(warn, %error, "cannot save the known broker groups"),
            }
        }
    }
}

/// The part of `noted` that fits. Nothing is evicted, as that would hide an absent group.
fn admit(known: &Groups, mut noted: Groups) -> Groups {
    let size = |name: &str, cluster: &str| name.len() + cluster.len();
    let mut count = known.len();
    let mut bytes: usize = known.iter().map(|(name, of)| size(name, of)).sum();
    noted.retain(|name, cluster| {
        let old = known.get(name).map(|old| size(name, old));
        let new_count = count + usize::from(old.is_none());
        let new_bytes = bytes - old.unwrap_or(0) + size(name, cluster);
        let fits = new_count <= GROUPS_MAX && new_bytes <= BYTES_MAX;
        if fits {
            (count, bytes) = (new_count, new_bytes);
        }
        fits
    });
    noted
}

#[cfg(test)]
mod tests {
    use super::*;

    fn groups(names: std::ops::Range<usize>, cluster: &str) -> Groups {
        names
            .map(|name| (format!("{name:04}"), cluster.to_owned()))
            .collect()
    }

    #[test]
    fn a_full_list_takes_changes_but_no_new_group() {
        let known = groups(0..GROUPS_MAX - 1, "c");
        let noted = groups(GROUPS_MAX - 2..GROUPS_MAX + 5, "moved");
        let expected = groups(GROUPS_MAX - 2..GROUPS_MAX, "moved");
        assert_eq!(admit(&known, noted), expected);
    }

    #[test]
    fn long_names_fill_the_list_sooner() {
        let admitted = admit(&Groups::new(), groups(0..GROUPS_MAX, &"c".repeat(1020)));
        assert_eq!(admitted.len(), BYTES_MAX / 1024);
    }

    #[test]
    fn a_former_name_is_forgotten_even_if_it_was_not_saved_yet() {
        let directory = tempfile::tempdir().unwrap();
        let kv = KvConfig::open(directory.path().join("kv.json")).unwrap();
        kv.extend(LOG_IDS, groups(0..2, "log")).unwrap();
        let known = KnownGroups::new(Arc::new(kv));
        known.note("0000", "c");
        known.note("0001", "c");
        known.forget_former_names("log", |name| name == "0001");
        known.save();
        assert_eq!(known.all(), groups(1..2, "c"));
    }

    #[test]
    fn groups_are_remembered_without_a_writable_disk() {
        let directory = tempfile::tempdir().unwrap();
        let kv = KvConfig::open(directory.path().join("kv.json")).unwrap();
        std::fs::create_dir(directory.path().join("kv.json.new")).unwrap();
        let known = KnownGroups::new(Arc::new(kv));
        known.note("0000", "c");
        known.save();
        assert_eq!(known.all(), groups(0..1, "c"));
    }
}
