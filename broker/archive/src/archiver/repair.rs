//! Checks that the bucket still has the packs, and uploads lost ones again from the log.
//!
//! A check reads a pack's footer. That finds a missing, truncated or foreign object.

use futures::future::join_all;
use raftmq_proto::archive::{self, ChunkRow, PackId, PackRow, QueueKey, Row, Settings};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::State;
use raftmq_store::state::Remote;

use super::upload::read_chunk;
use super::{Archiver, Progress};
use crate::pack::{self, Builder, Footer, Pack};
use crate::{Error, Host, Result, Storage, rows};

/// Checks in flight.
const CHECKS: usize = 16;
/// A round confirms whole segments until it has this many packs, so that uploads continue.
const ROUND_PACKS: usize = 256;
/// Lost packs that are reported, and checked again regularly.
const LOST_MAX: usize = 32;

/// A chunk whose messages the log has, with its topic and queue.
type Local = (String, QueueKey, ChunkRow);

impl<H: Host> Archiver<H> {
    /// Confirms the packs of some segments that a trim waits for. True if more may be left.
    pub(super) async fn confirm(&self, progress: &mut Progress) -> Result<bool> {
        let state = &self.storage.state;
        let (Some(wanted), Some(mut settings)) =
            (state.unconfirmed(Remote::Packs), rows::settings(state)?)
        else {
            return Ok(false);
        };
        let find = move |it: &Storage| {
            let (mut packs, mut end) = (Vec::<(PackId, PackRow)>::new(), wanted.end);
            rows::packs(&it.state, wanted.start + 1, |id, pack| {
                let last = packs.last().map_or(0, |it| it.0.segment);
                if packs.len() >= ROUND_PACKS && id.segment > last {
                    end = last;
                }
                packs.extend((id.segment <= end && pack.live > 0).then_some((id, pack)));
                id.segment <= end
            })?;
            Ok((packs, end))
        };
        let (packs, end) = self.storage.blocking(find).await?;
        if !packs.is_empty() {
            self.own_prefix(&mut settings, progress).await?;
        }
        let mut repaired = None;
        for packs in packs.chunks(CHECKS) {
            let checks = packs.iter().map(|it| self.check(&settings, it.0, &it.1));
            let checks: Vec<_> = checks.collect();
            let checked = self.unless_urgent(async { Ok(join_all(checks).await) });
            for ((id, row), defect) in packs.iter().zip(checked.await?) {
                if let Some(defect) = defect?
                    && self.repair(&settings, *id, row, &defect, progress).await?
                {
                    repaired = Some(defect);
                }
            }
        }
        // The next round confirms the new uploads, after a claim has followed them.
        repaired.map_or(Ok(()), Err)?;
        state.confirm_trim(Remote::Packs, end);
        Ok(true)
    }

    /// Checks the packs that a listing has missed, newest first. Those that the log cannot replace
    /// are reported until they are back or expired.
    pub(super) async fn mend(&self, progress: &mut Progress) -> Result<()> {
        let suspects = self.suspects.lock().clone();
        let (state, mut lost) = (&self.storage.state, Vec::new());
        if let Some(mut settings) = rows::settings(state)?.filter(|_| !suspects.is_empty()) {
            self.own_prefix(&mut settings, progress).await?;
            for id in suspects.into_iter().rev() {
                let row = self.storage.blocking(move |it| rows::pack(&it.state, id));
                if let Some(row) = row.await?.filter(|it| it.live > 0)
                    && let Some(defect) =
                        self.unless_urgent(self.check(&settings, id, &row)).await?
                {
                    if id.segment <= state.log_start() {
                        lost.push(defect.to_string());
                        if lost.len() == LOST_MAX {
                            break;
                        }
                        continue;
                    }
                    state.confirm_trim(Remote::Packs, 0);
                    self.repair(&settings, id, &row, &defect, progress).await?;
                }
                self.suspects.lock().remove(&id);
            }
        }
        self.failures.note_lost(lost);
        Ok(())
    }

    /// What is wrong with a pack's object, if anything.
    pub(super) async fn check(
        &self,
        settings: &Settings,
        id: PackId,
        row: &PackRow,
    ) -> Result<Option<Error>> {
        let footer = pack::footer_range(row);
        let footer = footer.ok_or_else(|| Error::Store(format!("pack {id:?} has no footer")))?;
        let (prefixes, ends) = (
            settings.prefixes(row),
            [footer.start, row.bytes].map(u64::from),
        );
        let read = self.storage.bucket.get_blocks(id, &prefixes, &ends).await;
        let (object, parts) = match read {
            Err(defect @ (Error::Missing(_) | Error::Corrupt { .. })) => return Ok(Some(defect)),
            read => read?,
        };
        let block = parts.first().map(|it| it.slice(..footer.len()));
        let content = pack::unblock(&block.unwrap_or_default());
        let checked = content.and_then(|it| Footer::decode(&it)?.require(id, row));
        Ok(checked.err().map(|defect| Error::corrupt(&object, defect)))
    }

    /// Uploads a pack's messages again. False if all of them have been deleted meanwhile.
    async fn repair(
        &self,
        settings: &Settings,
        id: PackId,
        row: &PackRow,
        defect: &Error,
        progress: &mut Progress,
    ) -> Result<bool> {
        let (prefix, old, new_id) = (
            settings.prefix.clone(),
            row.clone(),
            self.pack_id(id.segment),
        );
        let rebuild = move |it: &Storage| {
            let chunks = local_chunks(&it.state, id, &old)?;
            if chunks.is_empty() {
                return Ok(None);
            }
            // The same bytes get the same name, under which backups know them.
            let same = build(&it.state, id, &prefix, &chunks)?;
            let rows = same.chunks.iter().map(|it| it.chunk);
            match same.row.sections == old.sections && rows.eq(chunks.iter().map(|it| it.2)) {
                true => Ok(Some(same)),
                false => build(&it.state, new_id, &prefix, &chunks).map(Some),
            }
        };
        let Some(pack) = self.storage.blocking(rebuild).await? else {
            return Ok(false);
        };
        tracing::warn!(%defect, "uploading a pack again from the commit log");
        let start = self.pace(&pack, progress);
        let put = self.put(pack, &settings.prefix, start);
        let pack = self.unless_urgent(put).await?;
        if pack.id != id || pack.row != *row {
            let now_ms = self.host.now_ms();
            let writes = replace(&self.storage.state, id, row, &pack, now_ms)?;
            self.apply(writes).await?;
            progress.claimed = None;
        }
        Ok(true)
    }
}

/// The chunks of a pack that have messages in the log, in the pack's order.
fn local_chunks(state: &State, id: PackId, row: &PackRow) -> Result<Vec<Local>> {
    let (topics, mut found) = (rows::topics(state)?, Vec::new());
    for (key, queue) in rows::queues(state)? {
        let topic = topics.get(&key.topic);
        let Some(topic) = topic.filter(|_| row.topics.contains(&key.topic)) else {
            continue;
        };
        let (mut low, mut high) = (state.queue_bounds(topic, key.queue_id).min, queue.to);
        while low < high {
            let middle = low.midpoint(high);
            match state.chunks(key, middle, 1)?.pop() {
                Some(chunk) if chunk.pack.segment < id.segment => low = chunk.end(),
                _ => high = middle,
            }
        }
        let is_of_segment = |it: &ChunkRow| it.pack.segment == id.segment;
        while let Some(chunk) = state.chunks(key, low, 1)?.pop().filter(is_of_segment) {
            low = chunk.end();
            found.extend((chunk.pack == id).then(|| (topic.clone(), key, chunk)));
        }
    }
    Ok(found)
}

/// A pack whose chunks end where these do, so that their rows keep their keys.
fn build(state: &State, id: PackId, prefix: &str, chunks: &[Local]) -> Result<Pack> {
    let (mut builder, mut records) = (Builder::new(id), Vec::new());
    for (topic, key, chunk) in chunks {
        // The next check finds the rest.
        if builder.is_full() {
            break;
        }
        let first = chunk.first.max(state.queue_bounds(topic, key.queue_id).min);
        let (queue, offsets) = ((topic.as_str(), key.queue_id), first..chunk.end());
        let count = read_chunk(state, queue, offsets, id.segment, &mut records)?;
        if count == 0 || first + count != chunk.end() {
            let (id, offset) = (key.queue_id, first + count);
            let text = format!("the commit log lacks offset {offset} of queue {id} of {topic}");
            return Err(Error::Store(text));
        }
        (builder.add(topic, *key, first, &records)).map_err(Error::Store)?;
    }
    Ok(builder.finish(prefix))
}

/// The step that moves chunks from the pack `id` to `pack`.
fn replace(
    state: &State,
    id: PackId,
    row: &PackRow,
    pack: &Pack,
    now_ms: i64,
) -> Result<Vec<Write>> {
    let mut writes = vec![rows::put_pack(pack.id, &pack.row)];
    if pack.id == id {
        return Ok(writes);
    }
    for it in &pack.chunks {
        let (key, chunk) = (it.key().chunk_key(it.chunk.end()), it.chunk.encode_to_vec());
        writes.push(Write::put(table::ARCHIVE_CHUNKS, key, chunk));
    }
    let old = PackRow {
        live: row.live.saturating_sub(pack.row.live),
        ..row.clone()
    };
    writes.push(rows::put_pack(id, &old));
    if old.live == 0 {
        let key = rows::dead_key(now_ms, id);
        writes.push(Write::put(table::ARCHIVE_DEAD, key, []));
    }
    let mut totals = rows::totals(state)?;
    totals.packs += 1;
    totals.bytes += u64::from(pack.row.bytes);
    writes.push(rows::put(archive::TOTALS, &totals));
    Ok(writes)
}
