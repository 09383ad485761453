//! Sends running consumers back to their stored offsets after a takeover.
//!
//! The queue offsets of the lost suffix are assigned again. A consumer that had read beyond the
//! fork would skip the new messages at those offsets.

use std::sync::Arc;
use std::time::Duration;

use raftmq_pop::rows;
use raftmq_proto::command::{Op, PutKv};
use raftmq_proto::table;
use raftmq_remoting::log_limited;

use super::Offsets;
use super::pending_offsets::OffsetKey;
use super::reset::DELETES_PER_ENTRY;
use crate::base::request::Refusal;
use crate::features::cluster::metadata_writer::refusal_of;

/// The last generation in which the offsets were reset, as a big-endian `u32`.
const NAMESPACE: &str = "raftmq.offsets";
const KEY: &str = "generation";
const RETRY_PAUSE: Duration = Duration::from_secs(1);

impl Offsets {
    /// Returns once the current generation's resets are open. The next leader repeats an
    /// interrupted attempt, which at worst delivers messages again.
    pub(super) async fn reset_after_takeover(self: &Arc<Self>) {
        let generation = self.group.region_status().generation;
        let (state, value) = (&self.group.store().state, generation.to_be_bytes());
        while generation > 0 && state.kv(NAMESPACE, KEY).as_deref() != Some(&value) {
            if let Err(Refusal { remark, .. }) = self.reset_all(value).await {
                log_limited!(
                    warn,
                    remark,
                    "cannot reset consumers after the takeover; restart them"
                );
                tokio::time::sleep(RETRY_PAUSE).await;
            }
        }
    }

    async fn reset_all(self: &Arc<Self>, generation: [u8; 4]) -> Result<(), Refusal> {
        let state = &self.group.store().state;
        let mut keys = Vec::new();
        for group in state.groups() {
            let group = &group.group_name;
            for (topic, queue_id, _) in state.offsets_of_group(group) {
                // POP keeps its position in the log, and a reset would void its open messages.
                let cursor = rows::cursor_key(&rows::prefix(group, &topic), queue_id);
                if !matches!(state.row(table::POP_CURSORS, &cursor), Ok(Some(_))) {
                    keys.push(OffsetKey::new(group, &topic, queue_id));
                }
            }
        }
        for keys in keys.chunks(DELETES_PER_ENTRY).map(<[OffsetKey]>::to_vec) {
            self.exclusively(|this, term| async move {
                let stored = |key: OffsetKey| this.stored(&key).map(|offset| (key, offset));
                let offsets = keys.into_iter().filter_map(stored).collect();
                this.open_resets(term, offsets).await
            })
            .await?;
        }
        let done = Op::PutKv(PutKv {
            namespace: NAMESPACE.to_owned(),
            key: KEY.to_owned(),
            value: generation.to_vec(),
        });
        let term = self.group.role().borrow().term;
        let proposed = self.propose(term, vec![done]).await;
        proposed.map_err(|error| refusal_of(&error))
    }
}
