//! Tells whether a prefix in the bucket still belongs to this history.
//!
//! Copies of a store, and restores of one backup, have the same log ID and rows. They differ only
//! in what they commit afterwards. So each leader commits a random [`Claim`], stores it as an
//! object, and then lists the claims. A *rival* is any other one with the same or a higher number.
//!
//! Invariants:
//! - A claim is committed only after its predecessor was stored, and had no rival. So of two
//!   histories that have diverged, at least one finds a rival, without conditional writes.
//! - Nothing is uploaded or deleted before the leader has its own claim, or once it has a rival.
//! - A new claim follows the rows of a pack before the log loses its messages. So a copy that
//!   lacks those rows finds a rival, and does not take the pack for an orphan.

use bytes::Bytes;
use futures::TryStreamExt;
use raftmq_proto::archive::{self, Claim, Settings};
use raftmq_proto::table;
use raftmq_store::State;

use crate::{Error, Result, Storage, marker};

/// What the bucket says about a claim.
pub(crate) enum Standing {
    /// It has no rival. These objects are its predecessors.
    Held(Vec<String>),
    /// This object is a rival.
    Lost(String),
}

pub(crate) fn row(state: &State) -> Result<Option<Claim>> {
    Ok(state.archive_row(archive::CLAIM)?)
}

/// Whether the group makes claims. A leader of an earlier version would ignore them.
pub(crate) fn is_enabled(state: &State) -> bool {
    state.feature_level() >= table::FEATURE_LEVEL_SAFEGUARDS
}

/// Whether the leader of `term` has made its claim, or needs none.
pub(crate) fn is_made(state: &State, term: u64) -> bool {
    !is_enabled(state) || matches!(row(state), Ok(Some(claim)) if claim.term == term)
}

fn number_of(name: &str) -> Option<u64> {
    name.rsplit('/').next()?.split_once('-')?.0.parse().ok()
}

fn name(prefix: &str, number: u64, token: u64) -> String {
    format!("{prefix}/claim/{number}-{token:016x}")
}

/// As [`marker::check`], but the group's claim also identifies a bucket that has lost the marker.
pub async fn check_bucket(storage: &Storage, settings: &Settings) -> Result<()> {
    let checked = marker::check(&storage.bucket, settings).await;
    if let (Err(Error::Unusable(_)), Some(claim)) = (&checked, row(&storage.state)?) {
        let before = (claim.number.saturating_sub(1), claim.previous);
        for (number, token) in [before, (claim.number, claim.token)] {
            let name = name(&claim.prefix, number, token);
            match storage.bucket.get(&name, None).await {
                Err(Error::Missing(_)) => {}
                found => return found.map(drop),
            }
        }
    }
    checked
}

/// Checks that the bucket is the group's, and stores the group's claim if it is not there.
pub(crate) async fn standing(storage: &Storage, settings: &Settings) -> Result<Standing> {
    let Storage { state, bucket, .. } = storage;
    let (directory, mut stored) = (format!("{}/claim", settings.prefix), None);
    loop {
        let names = bucket.list(&directory).map_ok(|it| it.name);
        let mut names: Vec<_> = names.try_collect().await?;
        // After the listing, so that no claim of this leader is newer than the row.
        let claim = row(state)?;
        if (claim.as_ref()).is_some_and(|it| it.prefix != settings.prefix) {
            return Err(Error::Unusable("the archive has just moved".to_owned()));
        }
        let number = claim.as_ref().map_or(0, |it| it.number);
        let own = claim.map(|it| name(&it.prefix, number, it.token));
        let is_stored = (own.as_ref()).is_some_and(|it| names.contains(it)) || own == stored;
        if !is_stored || own.is_none() {
            check_bucket(storage, settings).await?;
        }
        names.retain(|it| Some(it) != own.as_ref() && number_of(it).is_some());
        if let Some(rival) = names.iter().find(|it| number_of(it) >= Some(number)) {
            return Ok(Standing::Lost(rival.clone()));
        }
        let Some(own) = own.filter(|_| !is_stored) else {
            return Ok(Standing::Held(names));
        };
        bucket.put(&own, vec![Bytes::from("claim\n")]).await?;
        stored = Some(own);
    }
}

/// Fails unless the leader of `term` may write to the prefix, and delete from it.
pub(crate) async fn require(storage: &Storage, settings: &Settings, term: u64) -> Result<()> {
    if !is_enabled(&storage.state) {
        return marker::check(&storage.bucket, settings).await;
    }
    let prefix = &settings.prefix;
    if !is_made(&storage.state, term) {
        let text = format!("this leader has not claimed the prefix {prefix} yet");
        return Err(Error::Unusable(text));
    }
    match standing(storage, settings).await? {
        Standing::Held(_) => Ok(()),
        Standing::Lost(rival) => Err(Error::Unusable(format!(
            "{rival} shows that a copy of this broker group uses the prefix {prefix}; the group \
             moves to a new one"
        ))),
    }
}
