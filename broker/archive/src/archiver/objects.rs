//! Deletes objects that nothing needs, and copies the packs of a prefix that the group has left.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join_all};
use futures::{StreamExt, TryStreamExt};
use raftmq_proto::archive::{self, BackupRow, PackId, PackRow, Settings};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::term::generation_of;
use tokio::time::sleep;

use super::{Archiver, EXPIRY_PERIOD_MAX, Job, Progress, RETRY_PAUSE, UPLOADS};
use crate::host::millis;
use crate::{Error, Host, Listed, Result, Storage, claim, marker, pack, prefixes, rows};

/// Objects that are deleted concurrently, and whose rows are one step.
const BATCH: usize = 16;
/// Objects whose rows are looked up together.
const LISTED: usize = 1000;

/// Whether a pack without a row can still get one, as seen by the leader of `term`.
///
/// That leader has applied every step of earlier terms that was ever committed. So the answer
/// holds even if it has been deposed meanwhile. But the other side of a takeover has its own rows,
/// and its packs may be the only copy of messages that it has trimmed. And a takeover can commit a
/// step that only a standby has, until all members follow this leader.
fn may_be_committed(id: PackId, term: u64, settled: u64, all_follow: bool) -> bool {
    (id.term, id.number) >= (term, settled)
        || generation_of(id.term) != generation_of(term)
        || (id.term < term && !all_follow)
}

impl<H: Host> Archiver<H> {
    /// Fails unless the prefix is this leader's. Returns a pin that forbids deleting packs, if any.
    ///
    /// Both sides of a takeover without claims have one prefix, so the new side records it in the
    /// bucket. The old side may reach the bucket for long without hearing of the new one.
    async fn claim_deletions(&self, settings: &Settings) -> Result<Option<String>> {
        let (bucket, own) = (&self.storage.bucket, generation_of(self.host.term()));
        self.require_claim(settings).await?;
        if let Some(pin) = self.unpin(settings).await? {
            return Ok(Some(pin));
        }
        let directory = format!("{}/generation", settings.prefix);
        let listed: Vec<_> = bucket.list(&directory).try_collect().await?;
        let numbers = listed.iter().filter_map(|it| it.name.rsplit('/').next());
        let latest = numbers.filter_map(|it| it.parse().ok()).max().unwrap_or(0);
        match own.cmp(&latest) {
            Ordering::Equal => Ok(None),
            Ordering::Greater => {
                let content = vec![Bytes::from_static(b"takeover\n")];
                bucket.put(&format!("{directory}/{own}"), content).await?;
                Ok(None)
            }
            Ordering::Less => Err(Error::Unusable(format!(
                "nothing is deleted, because {directory}/{latest} shows that a takeover has \
                 replaced this side of the broker group"
            ))),
        }
    }

    fn has_own_prefix(&self, settings: &Settings) -> Result<bool> {
        Ok(!settings.marker.is_empty()
            && self.log_id()?.as_deref() == Some(settings.owner())
            && claim::is_made(&self.storage.state, self.host.term()))
    }

    /// Deletes the packs whose delay is over. Without `settings`, only their rows.
    pub(super) async fn delete_dead(&self, settings: Option<&Settings>) -> Result<()> {
        let Storage { state, bucket, .. } = &self.storage;
        let backup: Option<BackupRow> = state.archive_row(archive::BACKUP)?;
        let window = Duration::from_secs(backup.map_or(0, |it| it.window_seconds));
        let delay = millis(self.host.options().delete_delay.saturating_add(window));
        let before_ms = settings.map_or(i64::MAX, |_| self.host.now_ms().saturating_sub(delay));
        loop {
            let due = move |it: &Storage| {
                let dead = rows::dead(&it.state, BATCH)?.into_iter();
                let due = dead.take_while(|(since_ms, _)| *since_ms <= before_ms);
                due.map(|(since_ms, id)| Ok((since_ms, id, rows::pack(&it.state, id)?)))
                    .collect::<Result<Vec<_>>>()
            };
            let due = self.storage.blocking(due).await?;
            if due.is_empty() {
                break;
            }
            if let Some(settings) = settings {
                // A restored group deletes only its own copies, once it has a prefix.
                if !self.has_own_prefix(settings)? {
                    return Ok(());
                }
                let objects: Vec<_> = due.iter().map(|it| it.1.object(&settings.prefix)).collect();
                let deletions: Vec<_> = objects.iter().map(|it| bucket.delete(it)).collect();
                let delete = async {
                    if let Some(pin) = self.claim_deletions(settings).await? {
                        return Err(Error::Unusable(format!(
                            "no pack is deleted while a restore, a takeover or a copy of this \
                             broker group copies them; if that group is gone, delete {pin}"
                        )));
                    }
                    try_join_all(deletions).await
                };
                self.unless_urgent(delete).await?;
            }
            let (mut totals, mut writes) = (rows::totals(state)?, Vec::new());
            for (since_ms, id, pack) in due {
                let bytes = pack.map_or(0, |pack| pack.bytes.into());
                totals.packs = totals.packs.saturating_sub(1);
                totals.bytes = totals.bytes.saturating_sub(bytes);
                let dead = rows::dead_key(since_ms, id);
                writes.push(Write::delete(table::ARCHIVE_DEAD, dead));
                writes.push(Write::delete(table::ARCHIVE_PACKS, id.key()));
            }
            writes.push(rows::put(archive::TOTALS, &totals));
            self.apply(writes).await?;
        }
        if settings.is_none() && state.has_archive() && rows::totals(state)?.packs == 0 {
            self.apply(vec![Write::delete(table::ARCHIVE, archive::TOTALS)])
                .await?;
        }
        Ok(())
    }

    /// Copies some packs that are under another prefix. True if more may be left.
    pub(super) async fn adopt(&self, settings: &Settings, progress: &mut Progress) -> Result<bool> {
        let Some(from) = progress.adopt_from else {
            return Ok(false);
        };
        if from == 0 {
            progress.not_adopted = None;
        }
        let prefix = settings.prefix.clone();
        // Whole segments, so that the next search can begin after a pack that cannot be copied.
        let find = move |it: &Storage| {
            let mut foreign = Vec::<(PackId, _)>::new();
            rows::packs(&it.state, from, |id, pack| {
                let is_next = foreign.first().is_none_or(|it| it.0.segment == id.segment);
                if is_next && pack.live > 0 && pack.prefix != prefix {
                    foreign.push((id, pack));
                }
                is_next
            })?;
            Ok(foreign)
        };
        let foreign = self.storage.blocking(find).await?;
        if !foreign.is_empty() && !progress.is_pinned {
            self.unless_urgent(self.pin(settings)).await?;
            progress.is_pinned = true;
        }
        for packs in foreign.chunks(UPLOADS) {
            let copies = packs
                .iter()
                .map(|(id, pack)| self.copy(settings, *id, pack));
            let copies: Vec<_> = copies.collect();
            let copies = async { Ok(join_all(copies).await) };
            let mut writes = Vec::new();
            let copied = self.unless_urgent(copies).await?;
            for ((id, row), copied) in packs.iter().zip(copied) {
                let mut pack = row.clone();
                pack.prefix.clone_from(&settings.prefix);
                if matches!(copied, Err(Error::Missing(_)))
                    && self.add_origin(settings, *id, row).await?
                {
                    progress.is_pinned = false;
                    return Ok(true);
                }
                match copied {
                    Ok(()) => writes.push(rows::put_pack(*id, &pack)),
                    Err(bad @ (Error::Missing(_) | Error::Corrupt { .. })) => {
                        progress.not_adopted = Some(bad);
                        self.suspects.lock().insert(*id);
                    }
                    Err(error) => return Err(error),
                }
            }
            self.apply(writes).await?;
        }
        progress.adopt_from = foreign.first().map(|(id, _)| id.segment + 1);
        if foreign.is_empty() && progress.not_adopted.is_none() && !settings.origins.is_empty() {
            let done = Settings {
                origins: Vec::new(),
                former: [&settings.former[..], &settings.origins].concat(),
                ..settings.clone()
            };
            self.apply(vec![rows::put(archive::SETTINGS, &done)])
                .await?;
            tracing::info!(from = ?settings.origins, "all inherited packs are copied");
            // If this fails, the next listing repeats it.
            self.unless_urgent(self.unpin(&done)).await?;
        }
        Ok(progress.adopt_from.is_some())
    }

    /// Looks for a missing pack under the other prefixes of its log, and makes the one that has it
    /// an origin. The original may have moved since the backup, and its former prefix may be gone.
    async fn add_origin(&self, settings: &Settings, id: PackId, row: &PackRow) -> Result<bool> {
        let others = prefixes::of_log(&self.storage.bucket, &row.prefix);
        for other in self.unless_urgent(others).await? {
            if other == settings.prefix || settings.origins.contains(&other) {
                continue;
            }
            let mut wider = settings.clone();
            wider.former.retain(|it| *it != other);
            wider.origins.push(other);
            // Another history may have given the name to another pack.
            if (self.unless_urgent(self.check(&wider, id, row)).await?).is_none() {
                self.apply(vec![rows::put(archive::SETTINGS, &wider)])
                    .await?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Not a copy within the bucket, because the operator deletes the source afterwards: a corrupt
    /// pack has to be found while it can be put back.
    async fn copy(&self, settings: &Settings, id: PackId, row: &PackRow) -> Result<()> {
        let bucket = &self.storage.bucket;
        let (object, bytes) = bucket.get_pack(id, &settings.prefixes(row)).await?;
        let row = row.clone();
        let check = move |_: &Storage| {
            let checked = pack::verify(&bytes).and_then(|footer| footer.require(id, &row));
            checked.map_err(|defect| Error::corrupt(&object, defect))?;
            Ok(bytes)
        };
        let bytes = self.storage.blocking(check).await?;
        bucket.put(&id.object(&settings.prefix), vec![bytes]).await
    }

    /// Lists the bucket regularly, for lost packs, and for uploads that were never committed.
    pub(super) async fn collect_orphans(&self) {
        let period = || self.host.options().delete_delay.max(RETRY_PAUSE);
        let mut pause = period().min(EXPIRY_PERIOD_MAX);
        loop {
            sleep(pause).await;
            let listed = self.delete_orphans().await;
            self.failures.note(Job::Listing, &listed);
            pause = match listed {
                Ok(()) => period(),
                Err(_) => period().min(EXPIRY_PERIOD_MAX),
            };
        }
    }

    async fn delete_orphans(&self) -> Result<()> {
        let Storage { state, bucket, .. } = &self.storage;
        // Before any row is read.
        let (term, settled) = (self.host.term(), self.settled.load(SeqCst));
        let all_follow = self.host.all_members_follow();
        let Some(settings) = rows::settings(state)? else {
            return Ok(());
        };
        if !self.has_own_prefix(&settings)? {
            return Ok(());
        }
        let is_pinned = self.claim_deletions(&settings).await?.is_some();
        let mut found = BTreeSet::new();
        let directory = format!("{}/pack", settings.prefix);
        let mut pages = bucket.list(&directory).chunks(LISTED);
        while let Some(page) = pages.next().await {
            let prefix = settings.prefix.clone();
            let select = move |it: &Storage| {
                let (mut orphans, mut intact) = (Vec::new(), Vec::new());
                for listed in page {
                    let Listed { name, bytes } = listed?;
                    let id = PackId::of_object(&name).filter(|id| id.object(&prefix) == name);
                    let Some(id) = id else { continue };
                    if let Some(row) = rows::pack(&it.state, id)? {
                        intact.extend((bytes == u64::from(row.bytes)).then_some(id));
                    } else if !is_pinned
                        && !may_be_committed(id, term, settled, all_follow)
                        // Only another history has sealed a later segment.
                        && id.segment <= it.state.applied_position()
                    {
                        orphans.push(name);
                    }
                }
                Ok((orphans, intact))
            };
            let (orphans, intact) = self.storage.blocking(select).await?;
            found.extend(intact);
            // A detached archive loses its rows, and keeps its objects.
            if rows::settings(state)?.is_none_or(|now| now.marker != settings.marker) {
                return Ok(());
            }
            for object in orphans {
                tracing::info!(object, "deleting an upload that was never committed");
                bucket.delete(&object).await?;
            }
        }
        // These may also be newer than the listing, which their check will show.
        let prefix = settings.prefix.clone();
        let unlisted = move |it: &Storage| {
            let mut unlisted = Vec::new();
            rows::packs(&it.state, 0, |id, row| {
                let is_expected = row.live > 0 && row.prefix == prefix;
                unlisted.extend((is_expected && !found.contains(&id)).then_some(id));
                true
            })?;
            Ok(unlisted)
        };
        let unlisted = self.storage.blocking(unlisted).await?;
        self.suspects.lock().extend(unlisted);
        let directory = marker::directory(&settings.prefix);
        let markers: Vec<_> = bucket.list(&directory).try_collect().await?;
        let is_over = |of: u64| all_follow && of < term && generation_of(of) == generation_of(term);
        for name in markers.into_iter().map(|it| it.name) {
            if name != settings.marker && marker::term_of(&name).is_some_and(is_over) {
                bucket.delete(&name).await?;
            }
        }
        Ok(())
    }
}
