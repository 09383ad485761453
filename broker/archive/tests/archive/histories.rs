//! Copies, repeated restores and takeovers, which all begin with the original's log ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use raftmq_archive::backup::{Backup, Object};
use raftmq_archive::marker::{self, Marker};
use raftmq_archive::rows;
use raftmq_proto::command::Write;
use raftmq_proto::table;

use crate::lifecycle::{archived, collect};
use crate::member::Member;

/// A group with one pack, and a claim.
async fn claimed() -> Arc<Member> {
    let member = archived(0).await;
    member.upgrade();
    member.fill("T", 5);
    member.archive().await;
    member
}

fn objects(member: &Member, directory: &str) -> BTreeMap<String, Bytes> {
    let mut objects = member.objects.0.lock().clone();
    objects.retain(|name, _| name.starts_with(&format!("{directory}/")));
    objects
}

/// Leads until the group has left the prefix `first`, and needs nothing of it.
async fn move_away(member: &Arc<Member>) {
    let has_moved = || {
        let settings = rows::settings(member.state()).unwrap().unwrap();
        settings.prefix != "first"
            && settings.origins.is_empty()
            && objects(member, "heirs").is_empty()
    };
    member.lead_until("a new prefix", has_moved).await;
}

/// Leads until the backup has the whole log.
async fn back_up(member: &Arc<Member>, meanwhile: impl FnOnce()) {
    member.options.lock().backup_window = Some(Duration::from_secs(24));
    let leader = member.lead(member.bucket());
    let storage = member.storage(member.bucket());
    let backup = tokio::spawn(Backup::new(storage, member.clone(), Arc::default()).run());
    let is_uploaded = || {
        let (prefix, applied) = (member.prefix(), member.state().applied_position());
        let names = objects(member, &prefix).into_keys();
        let mut all = names.filter_map(|name| Object::of_name(&prefix, &name));
        let term = member.term.load(SeqCst);
        all.any(|it| matches!(it, Object::Log(it) if (it.end, it.term) == (applied, term)))
    };
    leader.until("the backup", is_uploaded).await;
    meanwhile();
    leader.until("the backup", is_uploaded).await;
    backup.abort();
}

#[tokio::test]
async fn a_copy_moves_away_and_leaves_the_originals_objects_alone() {
    for has_claims in [true, false] {
        let original = match has_claims {
            true => claimed().await,
            false => archived(1).await,
        };
        let copy = original.copy();
        original.fill("T", 5);
        original.archive().await;
        let before = objects(&original, "first");
        copy.upgrade();
        copy.term.fetch_add(10, SeqCst);
        move_away(&copy).await;
        assert_eq!(copy.history("T").await, copy.sent("T", 0));
        copy.delete_topic("T");
        collect(&copy, 0).await;
        assert!(objects(&original, "first") == before);
        assert_eq!(original.history("T").await, original.sent("T", 0));
    }
}

#[tokio::test]
async fn an_original_moves_away_from_a_copy_that_started_first() {
    let original = claimed().await;
    let copy = original.copy();
    copy.fill("T", 2);
    copy.archive().await;
    original.fill("T", 5);
    original.archive().await;
    move_away(&original).await;
    assert_eq!(copy.prefix(), "first");
    assert_eq!(copy.history("T").await, copy.sent("T", 0));
    copy.delete_topic("T");
    collect(&copy, 0).await;
    assert_eq!(original.history("T").await, original.sent("T", 0));
}

#[tokio::test]
async fn a_copy_that_has_begun_an_era_moves_away_even_if_it_starts_first() {
    let original = claimed().await;
    let (copy, before) = (original.copy(), objects(&original, "first"));
    copy.term.store(1 << 16, SeqCst);
    move_away(&copy).await;
    copy.delete_topic("T");
    collect(&copy, 0).await;
    assert!(objects(&original, "first") == before);
    assert_eq!(original.history("T").await, original.sent("T", 0));
}

#[tokio::test]
async fn a_rehearsed_takeover_only_pauses_the_primarys_deletions() {
    let primary = claimed().await;
    let standby = primary.copy();
    standby.term.store(1 << 32, SeqCst);
    // The standby cannot finish its copy without this pack.
    let name = primary.stored().pop_first().unwrap();
    let pack = primary.objects.0.lock().remove(&name).unwrap();
    standby.lead(standby.bucket()).until_failed(&name).await;
    primary.objects.0.lock().insert(name.clone(), pack);

    primary.delete_topic("T");
    let leader = primary.lead(primary.bucket());
    let is_expired = || primary.packs().values().all(|it| it.live == 0);
    leader.until("the expiry", is_expired).await;
    primary.now_ms.fetch_add(1000, SeqCst);
    leader.until_failed("delete heirs/first/first-").await;
    assert!(primary.stored().contains(&name));

    move_away(&standby).await;
    let is_deleted = || !primary.stored().contains(&name);
    leader.until("the deletion", is_deleted).await;
    assert_eq!(primary.prefix(), "first");
    assert_eq!(standby.history("T").await, standby.sent("T", 0));
}

#[tokio::test]
async fn a_snapshot_does_not_continue_the_originals_backup() {
    let original = claimed().await;
    let mut snapshot = None;
    back_up(&original, || {
        snapshot = Some(original.copy());
        original.send("T", 0, "", b"original");
    })
    .await;
    let (snapshot, before) = (snapshot.unwrap(), objects(&original, "first/backup"));
    snapshot.send("T", 0, "", b"the snapshot's, which is longer");
    back_up(&snapshot, || ()).await;
    assert_ne!(snapshot.prefix(), "first");
    assert!(objects(&original, "first/backup") == before);
}

#[tokio::test]
async fn a_second_restore_of_one_backup_has_its_own_prefix() {
    let first = claimed().await;
    first.write(vec![Write::put(table::GROUP, table::LOG_ID, "restored")]);
    let second = first.copy();
    back_up(&first, || first.send("T", 0, "", b"discarded")).await;
    let before = objects(&first, "restored");
    back_up(&second, || second.send("T", 0, "", b"kept")).await;
    assert!(second.prefix().starts_with("restored-"));
    assert!(objects(&first, "restored") == before);

    let markers = objects(&second, &marker::directory(&second.prefix()));
    let marker: Marker = serde_json::from_slice(markers.values().next().unwrap()).unwrap();
    let last = objects(&first, "restored/backup").into_keys();
    let last = last.filter(|name| name.contains("/log/")).max();
    assert_eq!(marker.replaces, [last.unwrap()]);
}

#[tokio::test]
async fn a_lost_marker_is_replaced() {
    let member = claimed().await;
    let marker = rows::settings(member.state()).unwrap().unwrap().marker;
    member.objects.0.lock().remove(&marker).unwrap();
    let is_back = || member.objects.0.lock().contains_key(&marker);
    member.lead_until("the marker", is_back).await;
    assert_eq!(member.prefix(), "first");
}
