//! Who still needs a message. Retirement, resize, trim and expiry ask only this module.
//!
//! | holder | retirement | resize | trim | expiry |
//! |---|---|---|---|---|
//! | consumer groups, including those of links | waits | waits | counts | counts |
//! | the lite index | waits | no parent is resized | waits | waits |
//! | pending messages | waits | deletes nothing | relocates | they are in system topics |
//! | the archive and the backup | they retire too | deletes nothing | waits | they expire too |
//!
//! A purge counts as an expiry does, and waits for nobody.

mod consumers;
mod internal;
mod links;
mod remaining;
mod unread;

use std::sync::Arc;

use parking_lot::Mutex;

use crate::base::request::Refusal;
use crate::base::runtime::spawn_blocking;
use crate::features::clients::Clients;
use crate::features::cluster::context::Context;
use crate::features::messaging::lite::Lites;
use crate::features::messaging::offsets::Offsets;
use crate::features::messaging::pop::Pops;
pub(crate) use consumers::Consumers;
pub(crate) use internal::IndexWait;

/// See the module's description.
pub(crate) struct Holders {
    pub(crate) cx: Arc<Context>,
    clients: Arc<Clients>,
    offsets: Arc<Offsets>,
    pops: Arc<Pops>,
    lites: Arc<Lites>,
    bindings: Mutex<consumers::Bindings>,
    ledger: unread::Ledger,
}

impl Holders {
    pub(crate) fn new(
        cx: Arc<Context>,
        clients: Arc<Clients>,
        offsets: Arc<Offsets>,
        pops: Arc<Pops>,
        lites: Arc<Lites>,
    ) -> Holders {
        Holders {
            cx,
            clients,
            offsets,
            pops,
            lites,
            bindings: Mutex::default(),
            ledger: unread::Ledger::default(),
        }
    }

    /// Runs work that may wait for the disk.
    async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Holders) -> Result<T, Refusal> + Send + 'static,
    ) -> Result<T, Refusal> {
        let this = Arc::clone(self);
        spawn_blocking(move || work(&this)).await?
    }
}
