//! The fields of the runtime information that describe delayed messages.

use std::sync::Arc;
use std::time::Duration;

use raftmq_proto::message::name::{SCHEDULE_TOPIC, TIMER_TOPIC};
use raftmq_proto::table;
use raftmq_store::State;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::exports::delay_offsets;
use super::wire;
use crate::base::runtime::spawn_blocking;
use crate::config::later::DelayConfig;
use crate::features::messaging::timers::due::due_of;

/// The console asks every second, and each pending message costs a row.
const ROWS_MAX: usize = 10_000;
/// The other fields say what is wrong with a disk that hangs, so they do not wait for it.
const READ_WITHIN: Duration = Duration::from_millis(500);
/// Bounds the threads that such a disk blocks.
static READERS: Semaphore = Semaphore::const_new(4);

/// Keys and values; none if the disk is too slow or fails.
pub(super) async fn read(
    state: Arc<State>,
    delays: DelayConfig,
    now_ms: i64,
) -> Vec<(String, String)> {
    let read = async {
        let permit = READERS.acquire().await.ok()?;
        let read = spawn_blocking(move || {
            let _permit = permit;
            fields(&state, &delays, now_ms)
        });
        read.await.ok()?.ok()
    };
    let fields = timeout(READ_WITHIN, read).await;
    fields.ok().flatten().unwrap_or_default()
}

fn fields(
    state: &State,
    delays: &DelayConfig,
    now_ms: i64,
) -> raftmq_store::Result<Vec<(String, String)>> {
    let (mut fields, mut with_level) = (Vec::new(), 0);
    for (level, next) in delay_offsets(state, delays, now_ms)?.offset_table {
        let end = wire(state.next_offset(SCHEDULE_TOPIC, level - 1));
        if end > 0 {
            with_level += (end - next).max(0);
            let key = format!("scheduleMessageOffset_{level}");
            fields.push((key, format!("{next},{end}")));
        }
    }
    let rows = state.rows(table::TIMERS, &[], ROWS_MAX)?;
    // A row does not say whether its message has a level or a time, and records are costly to read.
    let timers = match rows.len() {
        ROWS_MAX => wire(ROWS_MAX as u64),
        all => (wire(all as u64) - with_level).max(0),
    };
    let timers = timers.min(wire(state.next_offset(TIMER_TOPIC, 0)));
    let first_due_ms = rows.first().and_then(|(key, _)| due_of(key));
    let late_s = first_due_ms.map_or(0, |due_ms| now_ms.saturating_sub(due_ms).max(0) / 1000);
    fields.push(("timerCongestNum".to_owned(), timers.to_string()));
    fields.push(("timerReadBehind".to_owned(), late_s.to_string()));
    Ok(fields)
}
