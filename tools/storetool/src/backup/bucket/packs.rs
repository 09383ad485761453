//! Checks that the bucket has the archived messages of a restored state.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use raftmq_archive::{Bucket, Error, Listed, prefixes, rows};
use raftmq_client::local_time::now_ms;
use raftmq_proto::archive::{PackId, PackRow, Settings};
use raftmq_store::State;

use super::Remote;
use crate::warn;

/// For a backup in a directory, whose packs are in the new group's bucket. That may be unreachable
/// from here.
pub(crate) fn check_in(bucket: &Bucket, state: &State, skip_damaged: bool) -> anyhow::Result<()> {
    if rows::totals(state)?.packs == 0 {
        return Ok(());
    }
    let remote = Remote {
        runtime: raftmq_admin::runtime()?,
        bucket: bucket.clone(),
    };
    check(&remote, state, skip_damaged)
}

/// An unreachable bucket is only a warning: it must not undo a restore that has all of its data.
pub(super) fn check(remote: &Remote, state: &State, skip_damaged: bool) -> anyhow::Result<()> {
    let packs = rows::totals(state)?.packs;
    match require(remote, state, skip_damaged) {
        Err(error)
            if matches!(
                error.downcast_ref(),
                Some(Error::Bucket { .. } | Error::Unusable(_))
            ) =>
        {
            warn([format!(
                "{packs} archived pack(s) were not checked: {error}"
            )]);
            Ok(())
        }
        checked => checked,
    }
}

/// Fails if messages are in neither the log nor the bucket, unless they have expired by now.
fn require(remote: &Remote, state: &State, skip_damaged: bool) -> anyhow::Result<()> {
    let Some(settings) = rows::settings(state)? else {
        return Ok(());
    };
    let mut listed = BTreeSet::new();
    for prefix in settings.origins.iter().chain([&settings.prefix]) {
        listed.append(&mut remote.names(&format!("{prefix}/pack"))?);
    }
    let mut missing = BTreeMap::new();
    rows::packs(state, 0, |id, pack| {
        let is_there = |prefix: &&str| listed.contains(&id.object(prefix));
        // The group uploads the packs of its local segments again.
        let is_needed = pack.live > 0 && id.segment <= state.log_start();
        if is_needed && !settings.prefixes(&pack).iter().any(is_there) {
            missing.insert(id, pack);
        }
        true
    })?;
    // The original may have moved its packs since the backup. The new group finds them there.
    let named = BTreeSet::from_iter(missing.values().map(|it| it.prefix.clone()));
    for prefix in named {
        for other in remote.wait(prefixes::of_log(&remote.bucket, &prefix))? {
            for listed in remote.each(remote.bucket.list(&format!("{other}/pack"))) {
                let Listed { name, bytes } = listed?;
                let is_same = |it: &PackRow| it.prefix == prefix && u64::from(it.bytes) == bytes;
                if let Some(id) = PackId::of_object(&name)
                    && missing.get(&id).is_some_and(is_same)
                {
                    missing.remove(&id);
                }
            }
        }
    }
    let Some(first) = missing.iter().next().map(|(id, it)| id.object(&it.prefix)) else {
        return Ok(());
    };
    let (lost, expired) = count(state, &settings, &missing)?;
    let text = format!(
        "archive object {first} and {} more are missing, with {lost} retained and {expired} \
         expired message(s)",
        missing.len() - 1
    );
    ensure!(
        lost == 0 || skip_damaged,
        "{text}; put the objects back, or restore without them with --skip-damaged"
    );
    warn([text]);
    Ok(())
}

/// The messages of some packs that are within their retention, and the others.
fn count(
    state: &State,
    settings: &Settings,
    packs: &BTreeMap<PackId, PackRow>,
) -> anyhow::Result<(u64, u64)> {
    let (mut retained, mut expired) = (0, 0);
    for topic in state.topics() {
        let retention_ms = i64::try_from(settings.retention(&topic).as_millis());
        let oldest_ms = now_ms().saturating_sub(retention_ms.unwrap_or(i64::MAX));
        for queue_id in 0..=state.last_queue_id(&topic.topic_name).unwrap_or(-1) {
            let Some(archived) = state.archived(&topic.topic_name, queue_id) else {
                continue;
            };
            let mut from = archived.offsets.start;
            while let Some(chunk) = state.chunks(archived.key, from, 1)?.pop() {
                let messages = chunk.end() - chunk.first.max(from);
                match packs.contains_key(&chunk.pack) {
                    true if chunk.last_ms >= oldest_ms => retained += messages,
                    true => expired += messages,
                    false => {}
                }
                from = chunk.end();
            }
        }
    }
    Ok((retained, expired))
}
