//! Gives each history of a broker group a prefix of its own.
//!
//! A group leaves its prefix after a restore, a takeover or the deletion of all vote files, and when
//! it finds another history's object there. A loss of entries alone is no reason. All are the same
//! move: the former prefix becomes an origin, whose packs the group copies.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{TryStreamExt, future};
use raftmq_proto::archive::{self, BackupRow, Claim, PackId, Settings};
use raftmq_proto::command::Write;
use raftmq_proto::random::random;
use raftmq_proto::table;
use raftmq_store::term::{era_of, generation_of, is_new_history};
use tokio::time::Instant;

use super::{Archiver, Progress};
use crate::backup::Directory;
use crate::claim::{self, Standing};
use crate::marker::{self, Marker};
use crate::{Error, Host, Result, prefixes, rows};

/// A group whose log grows renews its claim this often. A snapshot of its disks then finds a rival,
/// and it is the snapshot that moves.
const RENEWAL_PERIOD: Duration = Duration::from_secs(60);
/// The directory of the pins. It is outside all prefixes, as no history writes into another's.
const HEIRS: &str = "heirs";

impl<H: Host> Archiver<H> {
    /// Returns once the group has a prefix in this bucket that no other history uses.
    pub(super) async fn own_prefix(
        &self,
        settings: &mut Settings,
        progress: &mut Progress,
    ) -> Result<()> {
        let (state, bucket) = (&self.storage.state, &self.storage.bucket);
        let log_id = self.log_id()?.unwrap_or_else(|| settings.prefix.clone());
        if settings.marker.is_empty() || settings.owner() != log_id {
            self.unless_urgent(self.require_origin(settings)).await?;
            let used = self.unless_urgent(self.used(&log_id)).await?;
            let cause = used.as_ref().map(|it| format!("{it} is another history's"));
            let replaces = match used {
                Some(_) => self.unless_urgent(self.backup_ends(&log_id)).await?,
                None => Vec::new(),
            };
            let marker = Marker {
                replaces,
                ..self.marker.clone()
            };
            return self.begin(settings, log_id, cause, marker, progress).await;
        }
        if !claim::is_enabled(state) {
            return self.unless_urgent(marker::check(bucket, settings)).await;
        }
        match self.keep_claim(settings, progress).await? {
            None => Ok(()),
            cause => {
                let marker = self.marker.clone();
                self.begin(settings, log_id, cause, marker, progress).await
            }
        }
    }

    /// Fails unless the bucket has the archive from which this group was restored, if any. The
    /// original may have moved it since.
    async fn require_origin(&self, settings: &Settings) -> Result<()> {
        let checked = marker::check(&self.storage.bucket, settings).await;
        if let Err(Error::Unusable(_)) = checked {
            for prefix in prefixes::of_log(&self.storage.bucket, &settings.prefix).await? {
                if self.used(&prefix).await?.is_some() {
                    return Ok(());
                }
            }
        }
        checked
    }

    /// An object that shows that a prefix is in use. A deposed leader may have left a marker.
    async fn used(&self, prefix: &str) -> Result<Option<String>> {
        let markers = marker::directory(prefix);
        let names = self.storage.bucket.list(prefix).map_ok(|it| it.name);
        let mut names = names.try_filter(|it| future::ready(!it.starts_with(&markers)));
        names.try_next().await
    }

    /// See [`Marker::replaces`].
    async fn backup_ends(&self, log_id: &str) -> Result<Vec<String>> {
        let (bucket, mut ends) = (&self.storage.bucket, Vec::new());
        for prefix in prefixes::of_log(bucket, log_id).await? {
            let bucket = bucket.clone();
            let directory = Directory { bucket, prefix };
            ends.extend(directory.catalog().await?.last_name(&directory.prefix));
        }
        Ok(ends)
    }

    /// Checks the claim, and renews it if that is due. Returns why the group must move, if it must.
    async fn keep_claim(
        &self,
        settings: &Settings,
        progress: &mut Progress,
    ) -> Result<Option<String>> {
        let (state, term) = (&self.storage.state, self.host.term());
        let known = claim::row(state)?;
        // The former site or the original stores may still run, or start again later. No bucket can
        // show that they do not.
        let is_new = |it: &&Claim| is_new_history(era_of(it.term), era_of(term));
        if let Some(claim) = known.as_ref().filter(is_new) {
            self.unless_urgent(self.require_origin(settings)).await?;
            let cause = match generation_of(claim.term) == generation_of(term) {
                true => "the vote files of all members were deleted",
                false => "this site has taken over",
            };
            return Ok(Some(cause.to_owned()));
        }
        let mut rival = self.unless_urgent(self.rival(settings)).await?;
        let is_made = claim::is_made(state, term);
        if rival.is_none() && !is_made {
            rival = self.unless_urgent(self.foreign_upload(settings)).await?;
        }
        let is_old = progress.claimed.is_none_or(|(at, position)| {
            at.elapsed() >= RENEWAL_PERIOD && position < state.applied_position() && !self.is_full()
        });
        if rival.is_none() && (!is_made || is_old) {
            let claim = self.claim(&settings.prefix, &known.unwrap_or_default());
            self.apply(vec![claim]).await?;
            progress.claimed = Some((Instant::now(), state.applied_position()));
            rival = self.unless_urgent(self.rival(settings)).await?;
        }
        Ok(rival.map(|it| format!("{it} is from a copy of this broker group, or of lost entries")))
    }

    fn claim(&self, prefix: &str, previous: &Claim) -> Write {
        let claim = Claim {
            prefix: prefix.to_owned(),
            number: previous.number.saturating_add(1),
            token: random(),
            term: self.host.term(),
            previous: previous.token,
        };
        rows::put(archive::CLAIM, &claim)
    }

    async fn rival(&self, settings: &Settings) -> Result<Option<String>> {
        match claim::standing(&self.storage, settings).await? {
            Standing::Held(_) => Ok(None),
            Standing::Lost(rival) => Ok(Some(rival)),
        }
    }

    /// An upload that this log cannot have made. It shows a history that has not renewed its claim
    /// since this one was copied from it, or since a power loss took its last entries.
    async fn foreign_upload(&self, settings: &Settings) -> Result<Option<String>> {
        let (state, bucket) = (&self.storage.state, &self.storage.bucket);
        let directory = format!("{}/pack", settings.prefix);
        let name = |segment: u64| format!("{directory}/{segment:020}");
        let later = name(state.applied_position() + 1)..name(u64::MAX);
        let mut packs = bucket.list_range(&directory, later);
        // Below feature level 14, the other side of a takeover shares the prefix.
        let is_own = |id: PackId| generation_of(id.term) == generation_of(self.host.term());
        while let Some(pack) = packs.try_next().await? {
            if PackId::of_object(&pack.name).is_some_and(is_own) {
                return Ok(Some(pack.name));
            }
        }
        let Some(row) = state.archive_row::<BackupRow>(archive::BACKUP)? else {
            return Ok(None);
        };
        let (bucket, prefix) = (bucket.clone(), settings.prefix.clone());
        let directory = Directory { bucket, prefix };
        match directory.foreign_end(&self.storage, row).await? {
            None => directory.foreign_checkpoint(&self.storage, row).await,
            found => Ok(found),
        }
    }

    /// Creates the archive under the log ID. With a `cause` it takes a random prefix instead.
    async fn begin(
        &self,
        settings: &mut Settings,
        log_id: String,
        cause: Option<String>,
        marker: Marker,
        progress: &mut Progress,
    ) -> Result<()> {
        let state = &self.storage.state;
        let prefix = match (&cause, &progress.next_prefix) {
            (None, _) => log_id.clone(),
            (Some(_), Some(prefix)) => prefix.clone(),
            (Some(cause), None) if !claim::is_enabled(state) => {
                return Err(Error::Unusable(format!(
                    "{cause}, and a new prefix needs feature level {}: upgrade and start all \
                     members, or change archiveUrl",
                    table::FEATURE_LEVEL_SAFEGUARDS
                )));
            }
            (Some(_), None) => {
                // A deposed leader takes its successor for a rival. It fails here, and leaves no
                // object behind.
                self.apply(vec![rows::put(archive::SETTINGS, settings)])
                    .await?;
                let prefix = format!("{log_id}-{:012x}", random() >> 16);
                progress.next_prefix.insert(prefix).clone()
            }
        };
        let name = marker::name(&prefix, self.host.term());
        self.unless_urgent(self.put_marker(&name, marker)).await?;
        let (is_restored, had_marker) = (settings.owner() != log_id, !settings.marker.is_empty());
        let former = std::mem::replace(&mut settings.prefix, prefix);
        settings.origins.extend(had_marker.then_some(former));
        settings.marker = name;
        let mut writes = Vec::new();
        if claim::is_enabled(state) {
            settings.log_id = log_id;
            settings.since_index = state.applied().map_or(0, |it| it.index + 1);
            writes.push(self.claim(&settings.prefix, &Claim::default()));
        }
        writes.push(rows::put(archive::SETTINGS, settings));
        writes.extend(is_restored.then(|| Write::delete(table::ARCHIVE, archive::BACKUP)));
        self.apply(writes).await?;
        *progress = Progress {
            claimed: Some((Instant::now(), state.applied_position())),
            ..Progress::new()
        };
        let (url, prefix) = (self.storage.bucket.url(), &settings.prefix);
        match cause {
            None => tracing::info!(url, prefix, "archive created"),
            Some(cause) => tracing::warn!(url, prefix, cause, "the archive has a new prefix"),
        }
        self.unless_urgent(self.require_claim(settings)).await
    }

    async fn put_marker(&self, name: &str, marker: Marker) -> Result<()> {
        let content = Marker {
            created_timestamp: self.host.now_ms(),
            ..marker
        };
        let content = serde_json::to_vec(&content).expect("a marker has no map");
        self.storage.bucket.put(name, vec![content.into()]).await
    }

    /// See [`claim::require`].
    pub(super) async fn require_claim(&self, settings: &Settings) -> Result<()> {
        claim::require(&self.storage, settings, self.host.term()).await
    }

    /// Replaces a lost marker, and deletes earlier claims.
    pub(super) async fn tidy_prefix(&self, settings: &Settings) -> Result<()> {
        let (state, bucket) = (&self.storage.state, &self.storage.bucket);
        if !claim::is_enabled(state) || !claim::is_made(state, self.host.term()) {
            return Ok(());
        }
        let Standing::Held(earlier) = claim::standing(&self.storage, settings).await? else {
            return Ok(());
        };
        match bucket.get(&settings.marker, None).await {
            Err(Error::Missing(object)) => {
                tracing::warn!(
                    object,
                    "the archive's marker is missing; uploading it again"
                );
                self.put_marker(&object, self.marker.clone()).await?;
            }
            found => drop(found?),
        }
        for name in earlier {
            bucket.delete(&name).await?;
        }
        Ok(())
    }

    /// Keeps the former prefixes that are still in the bucket in the settings, for operators.
    pub(super) async fn review_former(
        &self,
        settings: Settings,
        progress: &mut Progress,
    ) -> Result<()> {
        let (bucket, has_searched) = (&self.storage.bucket, progress.has_searched);
        let review = async {
            let mut known = BTreeSet::from_iter(settings.former.clone());
            if !has_searched {
                known.extend(prefixes::earlier(bucket, &settings).await?);
            }
            let mut former = Vec::new();
            for prefix in known
                .into_iter()
                .filter(|it| !settings.origins.contains(it))
            {
                let first = bucket.list(&prefix).try_next().await?;
                former.extend(first.map(|_| prefix));
            }
            Ok(former)
        };
        let former = self.unless_urgent(review).await?;
        if former != settings.former {
            let settings = Settings { former, ..settings };
            self.apply(vec![rows::put(archive::SETTINGS, &settings)])
                .await?;
        }
        progress.has_searched = true;
        Ok(())
    }

    /// Stops the origins' deletions of packs until [`unpin`](Self::unpin).
    pub(super) async fn pin(&self, settings: &Settings) -> Result<()> {
        for origin in &settings.origins {
            let name = format!("{HEIRS}/{origin}/{}", settings.prefix);
            let content = vec![Bytes::from("copying\n")];
            self.storage.bucket.put(&name, content).await?;
        }
        Ok(())
    }

    /// Deletes the group's pins of prefixes that are not its origins any more, and returns a pin
    /// of its own prefix, if another history has one.
    pub(super) async fn unpin(&self, settings: &Settings) -> Result<Option<String>> {
        let bucket = &self.storage.bucket;
        let pins: Vec<_> = bucket.list(HEIRS).try_collect().await?;
        let mut held = None;
        for name in pins.into_iter().map(|it| it.name) {
            let mut parts = name.split('/').skip(1);
            let (Some(origin), Some(heir)) = (parts.next(), parts.next()) else {
                continue;
            };
            if heir == settings.prefix && !settings.origins.iter().any(|it| it == origin) {
                bucket.delete(&name).await?;
            } else if origin == settings.prefix {
                held = Some(name);
            }
        }
        Ok(held)
    }
}
