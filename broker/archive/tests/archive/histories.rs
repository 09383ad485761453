//! Copies, repeated restores and takeovers, which all begin with the original's log ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use raftmq_archive::backup::{Backup, Object};
use raftmq_archive::marker::{self, Marker};
use raftmq_archive::rows;
use raftmq_proto::archive;
use raftmq_proto::command::Write;
use raftmq_proto::table;
use raftmq_store::term::{next_era, next_history};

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

/// Leads until the bucket has the whole log, a checkpoint of the current time, and all packs.
async fn back_up(member: &Arc<Member>, meanwhile: impl FnOnce()) {
    member.options.lock().backup_window = Some(Duration::from_secs(24));
    let leader = member.lead(member.bucket());
    let storage = member.storage(member.bucket());
    let backup = tokio::spawn(Backup::new(storage, member.clone(), Arc::default()).run());
    let is_uploaded = || {
        let (prefix, applied) = (member.prefix(), member.state().applied_position());
        let names = objects(member, &prefix).into_keys();
        let all = Vec::from_iter(names.filter_map(|name| Object::of_name(&prefix, &name)));
        let (term, now_ms) = (member.term.load(SeqCst), member.now_ms.load(SeqCst));
        let is_last =
            |it: &_| matches!(it, Object::Log(it) if (it.end, it.term) == (applied, term));
        let is_current = |it: &_| matches!(it, Object::Manifest(it) if it.time_ms == now_ms);
        let first = member.state().first_to_upload().unwrap();
        all.iter().any(is_last)
            && all.iter().any(is_current)
            && first >= Some(member.last_segment())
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
async fn a_copy_without_vote_files_moves_away_even_if_it_starts_first() {
    let original = claimed().await;
    let (copy, before) = (original.copy(), objects(&original, "first"));
    copy.term.store(next_history(1).unwrap(), SeqCst);
    move_away(&copy).await;
    copy.delete_topic("T");
    collect(&copy, 0).await;
    assert!(objects(&original, "first") == before);
    assert_eq!(original.history("T").await, original.sent("T", 0));
}

/// Leads in a new era until the group has a claim of that era, and returns its prefix.
async fn prefix_after_loss(member: &Arc<Member>) -> String {
    let first = next_era(member.term.load(SeqCst)).unwrap();
    member.term.store(first, SeqCst);
    let claim = || member.state().archive_row(archive::CLAIM).unwrap();
    let is_made = || claim().is_some_and(|it: archive::Claim| it.term > first);
    member.lead_until("a claim", is_made).await;
    member.prefix()
}

#[tokio::test]
async fn a_loss_of_entries_that_were_not_uploaded_keeps_the_prefix() {
    let member = claimed().await;
    back_up(&member, || member.send("T", 0, "", b"kept")).await;
    let (survivor, before) = (member.copy(), member.stored());
    member.send("T", 0, "", b"lost");
    assert_eq!(prefix_after_loss(&survivor).await, "first");
    back_up(&survivor, || survivor.send("T", 0, "", b"new")).await;
    assert_eq!((&*survivor.prefix(), member.stored()), ("first", before));
}

#[tokio::test]
async fn each_kind_of_upload_that_is_ahead_of_the_log_moves_the_archive() {
    for kind in ["/claim/", "/pack/", "/log/", "/manifest/"] {
        let member = claimed().await;
        back_up(&member, || ()).await;
        let (survivor, before) = (member.copy(), objects(&member, "first"));
        member.fill("T", 5);
        // Another checkpoint is due.
        member.now_ms.fetch_add(7000, SeqCst);
        back_up(&member, || ()).await;
        let mut bucket = objects(&member, "first");
        bucket.retain(|name, _| name.contains(kind));
        bucket.extend(before);
        *member.objects.0.lock() = bucket;
        // The log may have grown past the backup's end before the bucket is reached.
        if kind != "/pack/" {
            (0..3).for_each(|_| survivor.seal());
        }
        assert_ne!(prefix_after_loss(&survivor).await, "first", "{kind}");
    }
}

#[tokio::test]
async fn former_prefixes_are_named_until_they_are_deleted() {
    let original = claimed().await;
    let copy = original.copy();
    let former = |member: &Member| {
        let status = raftmq_archive::status(&member.reader(0), 0, false);
        status.unwrap().former_prefixes
    };
    copy.term.store(next_history(1).unwrap(), SeqCst);
    move_away(&copy).await;
    assert_eq!(former(&copy), ["first"]);

    // Version 0.10.0 kept no record. A later history's prefix is not a former one.
    let later = copy.copy();
    later.term.store(1 << 32, SeqCst);
    let has_moved = || later.prefix() != copy.prefix();
    later.lead_until("a third prefix", has_moved).await;
    let mut settings = rows::settings(copy.state()).unwrap().unwrap();
    settings.former.clear();
    copy.write(vec![rows::put(archive::SETTINGS, &settings)]);
    let leader = copy.lead(copy.bucket());
    leader
        .until("the search", || former(&copy) == ["first"])
        .await;

    (copy.objects.0.lock()).retain(|name, _| !name.starts_with("first/"));
    leader
        .until("the review", || former(&copy).is_empty())
        .await;
}

#[tokio::test]
async fn a_restored_group_finds_packs_that_the_original_has_moved() {
    let original = claimed().await;
    let restored = original.copy();
    original.term.store(1 << 32, SeqCst);
    move_away(&original).await;
    // Another history's pack of the same name comes first.
    let name = restored
        .named()
        .pop_first()
        .unwrap()
        .replace("first/", "first-/");
    let mut bucket = objects(&original, &original.prefix());
    bucket.insert(name, vec![0; 64 << 10].into());
    *original.objects.0.lock() = bucket;

    restored.write(vec![Write::put(table::GROUP, table::LOG_ID, "restored")]);
    move_away(&restored).await;
    (restored.objects.0.lock()).retain(|name, _| name.starts_with("restored/"));
    assert_eq!(restored.history("T").await, restored.sent("T", 0));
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
