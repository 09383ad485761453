//! The broker groups that the nameservers remember, so that a new console shows absent ones too.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use raftmq_admin::known_groups::{self, Groups};
use raftmq_client::Admin;
use tokio::time::timeout;

/// How long a caller waits for a nameserver. A later response serves the next caller.
const PATIENCE: Duration = Duration::from_millis(500);

/// What all nameservers remember together.
pub(crate) struct Remembered {
    pub(crate) groups: Groups,
    /// Whether each has responded, so that a group which is not listed is forgotten.
    pub(crate) is_complete: bool,
}

/// Asks every nameserver, because some may be too old to remember, or have lost their disk.
pub(crate) struct Poller(Vec<Arc<NameServer>>);

struct NameServer {
    address: String,
    /// Held while the one request to it is in flight.
    busy: Arc<tokio::sync::Mutex<()>>,
    last: Mutex<Last>,
}

enum Last {
    NotAsked,
    Responded(Groups),
    Failed,
}

impl Poller {
    pub(crate) fn new(admin: &Admin) -> Poller {
        let addresses = admin.instance().name_servers().addresses().iter();
        let all = addresses.map(|address| NameServer {
            address: address.clone(),
            busy: Arc::default(),
            last: Mutex::new(Last::NotAsked),
        });
        Poller(all.map(Arc::new).collect())
    }

    pub(crate) async fn poll(&self, admin: &Admin) -> Remembered {
        join_all(self.0.iter().map(|it| it.update(admin))).await;
        let (mut groups, mut is_complete) = (Groups::new(), true);
        for name_server in &self.0 {
            match &*name_server.last.lock() {
                Last::Responded(remembered) => groups.extend(remembered.clone()),
                Last::NotAsked | Last::Failed => is_complete = false,
            }
        }
        Remembered {
            groups,
            is_complete,
        }
    }
}

impl NameServer {
    /// Does not wait for a nameserver whose last request failed, so a silent one delays no page.
    async fn update(self: &Arc<Self>, admin: &Admin) {
        if let Ok(busy) = Arc::clone(&self.busy).try_lock_owned() {
            let (this, admin) = (Arc::clone(self), admin.clone());
            tokio::spawn(async move {
                let outcome = known_groups::remembered(&admin, &this.address).await;
                *this.last.lock() = outcome.map_or(Last::Failed, Last::Responded);
                drop(busy);
            });
        }
        let has_failed = matches!(*self.last.lock(), Last::Failed);
        if !has_failed {
            drop(timeout(PATIENCE, self.busy.lock()).await);
        }
    }
}
