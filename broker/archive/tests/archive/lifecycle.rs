//! What becomes of rows and objects: expiry, deletions, restores, takeovers and a full disk.

use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;

use bytes::Bytes;
use raftmq_archive::{Bucket, Error, Memory, rows};
use raftmq_proto::archive::{self, ChunkRow, PackId, Row};
use raftmq_proto::command::Write;
use raftmq_proto::table;
use tokio::sync::oneshot;

use crate::member::{HOUR_MS, Member};

/// A member with a topic `T`, whose first segments are archived and trimmed.
pub(crate) async fn archived(segments: usize) -> Arc<Member> {
    let member = Member::new(64 << 10);
    member.put_topic("T", "10h");
    (0..segments).for_each(|_| member.fill("T", 5));
    member.archive().await;
    assert_eq!(member.state().log_start(), member.last_segment());
    member
}

fn live_packs(member: &Member) -> usize {
    member.packs().values().filter(|it| it.live > 0).count()
}

/// Lets time pass until the packs without chunks are deleted, and `count` are left.
pub(crate) async fn collect(member: &Arc<Member>, count: usize) {
    member
        .lead_until("the expiry", || live_packs(member) == count)
        .await;
    member.now_ms.fetch_add(1000, SeqCst);
    member
        .lead_until("the deletions", || member.packs().len() == count)
        .await;
    assert_eq!(rows::totals(member.state()).unwrap().packs, count as u64);
}

#[tokio::test]
async fn only_a_shorter_retention_of_the_topic_ends_its_archive() {
    let member = archived(1).await;
    // Version 0.10.0 stored no retention.
    let key = member.state().archive_key("T", 0).unwrap().retention_key();
    member.write(vec![Write::delete(table::ARCHIVE, key)]);
    member.options.lock().local_retention = Duration::from_secs(100 * 3600);
    let local = || {
        rows::settings(member.state())
            .unwrap()
            .unwrap()
            .local_seconds
    };
    member.lead_until("the new setting", || local() > 0).await;
    for time in ["10h", "20h"] {
        member.put_topic("T", time);
        member.fill("T", 5);
        member.archive().await;
        assert_eq!(member.history("T").await, member.sent("T", 0));
    }

    let before = member.sent("T", 0);
    member.put_topic("T", "19h");
    member.fill("T", 5);
    member.archive().await;
    assert_eq!(member.history("T").await, before);
    let status = raftmq_archive::status(&member.reader(0), 0, true).unwrap();
    assert!(status.topics[0].has_ended);
}

#[tokio::test]
async fn topics_expire_independently_and_packs_wait_for_the_delay() {
    let member = Member::new(64 << 10);
    member.put_topic("short", "2h");
    member.put_topic("long", "10h");
    for _ in 0..2 {
        member.send("short", 0, "", b"body");
        member.fill("long", 1);
        member.now_ms.fetch_add(HOUR_MS, SeqCst);
    }
    member.archive().await;
    assert_eq!(
        live_packs(&member),
        4,
        "a message of exactly that age stays"
    );

    member.now_ms.fetch_add(1, SeqCst);
    member
        .lead_until("the expiry", || live_packs(&member) == 3)
        .await;
    assert_eq!(member.stored().len(), 4);
    collect(&member, 3).await;
    assert_eq!(member.stored(), member.named());
    assert_eq!(member.history("short").await, member.sent("short", 0)[1..]);
    assert_eq!(member.history("long").await, member.sent("long", 0));

    member.now_ms.fetch_add(10 * HOUR_MS, SeqCst);
    collect(&member, 0).await;
    assert!(member.stored().is_empty());
    member.fill("long", 1);
    member.archive().await;
    assert_eq!(member.history("long").await, member.sent("long", 0)[2..]);
}

#[tokio::test]
async fn one_member_with_a_shorter_default_retention_expires_nothing() {
    let member = Member::new(64 << 10);
    member.put_topic("T", "-1");
    member.options.lock().default_retention = Some(Duration::from_secs(36_000));
    member.fill("T", 3);
    member.archive().await;
    member.options.lock().default_retention = None;
    member.now_ms.fetch_add(HOUR_MS, SeqCst);
    member.fill("T", 3);
    member.archive().await;
    assert_eq!(member.history("T").await, member.sent("T", 0));
}

#[tokio::test]
async fn a_topic_that_is_recreated_during_an_upload_begins_empty() {
    let member = archived(1).await;
    member.fill("T", 5);
    *member.before_commit.lock() = Some(Box::new(|member| {
        member.delete_topic("T");
        member.put_topic("T", "10h");
        member.fill("T", 2);
        Ok(())
    }));
    member.archive().await;
    assert_eq!(member.history("T").await, member.sent("T", 0));
    assert_eq!(member.sent("T", 0).len(), 2);
    collect(&member, 1).await;
    assert_eq!(member.stored(), member.named());
    assert_eq!(member.state().archive_rows(archive::QUEUES).len(), 1);
}

#[tokio::test]
async fn an_upload_does_not_undo_a_purge() {
    let member = archived(1).await;
    member.fill("T", 5);
    *member.before_commit.lock() = Some(Box::new(|member| {
        member.purge("T", 0, 8);
        Ok(())
    }));
    member.archive().await;
    assert_eq!(member.history("T").await, member.sent("T", 0)[8..]);
    member.delete_topic("T");
    collect(&member, 0).await;
    assert!(member.state().archive_rows(archive::FLOORS).is_empty());
}

#[tokio::test]
async fn uploads_without_a_row_are_deleted_unless_they_may_get_one() {
    let member = archived(1).await;
    member.fill("T", 5);
    *member.before_commit.lock() = Some(Box::new(|_| Err(Error::Deposed)));
    member
        .lead_until("an orphan", || member.stored().len() == 2)
        .await;
    *member.before_commit.lock() = Some(Box::new(|_| Err(Error::Rejected("busy".to_owned()))));
    let successor = PackId {
        segment: 1,
        term: 99,
        number: 0,
    };
    let others = [successor.object("first"), "first/pack/notes.txt".to_owned()];
    member
        .objects
        .0
        .lock()
        .extend(others.clone().map(|it| (it, Bytes::new())));

    let is_clean = || member.packs().len() == 2 && member.stored().len() == 2 + others.len();
    member.lead_until("the listing", is_clean).await;
    assert_eq!(
        member.stored(),
        member.named().into_iter().chain(others).collect()
    );
    assert_eq!(member.history("T").await, member.sent("T", 0));
}

#[tokio::test]
async fn a_restored_group_copies_the_packs_and_never_deletes_the_originals() {
    let member = archived(3).await;
    let originals = member.stored();
    let lost = originals.first().unwrap();
    let content = member.objects.0.lock().remove(lost).unwrap();
    member.write(vec![Write::put(table::GROUP, table::LOG_ID, "second")]);
    let own = || {
        member
            .named()
            .iter()
            .filter(|it| it.starts_with("second/"))
            .count()
    };

    let leader = member.lead(member.bucket());
    leader
        .until("the packs after a missing one", || own() == 2)
        .await;
    leader.until_failed(lost).await;
    let mut flipped = content.to_vec();
    flipped[9] ^= 1;
    member.objects.0.lock().insert(lost.clone(), flipped.into());
    leader.until_failed(&format!("{lost} is corrupt")).await;
    let status = raftmq_archive::status(&member.reader(1 << 20), 0, false);
    assert_eq!((own(), status.unwrap().inherited_packs), (2, 1));
    member.objects.0.lock().insert(lost.clone(), content);
    assert_eq!(member.history("T").await, member.sent("T", 0));
    leader.until("the last copy", || own() == 3).await;
    drop(leader);

    let bucket = member.objects.0.lock().clone();
    member
        .objects
        .0
        .lock()
        .retain(|name, _| name.starts_with("second/"));
    assert_eq!(member.history("T").await, member.sent("T", 0));
    *member.objects.0.lock() = bucket;
    member.delete_topic("T");
    collect(&member, 0).await;
    assert_eq!(member.stored(), originals);
}

#[tokio::test]
async fn a_leader_without_the_archive_trims_nothing_until_it_is_detached() {
    let member = archived(2).await;
    let (start, objects) = (member.state().log_start(), member.objects.0.lock().clone());
    member.fill("T", 5);
    let other = Memory::default();
    let leader = member.lead(Bucket::new("memory://other", Arc::new(other.clone())));
    leader.until_failed("not this broker group's archive").await;
    drop(leader);
    let leader = member.lead(Bucket::default());
    leader.until_failed("no archiveUrl").await;
    member.trim();
    assert_eq!(member.state().log_start(), start);

    let (reply, outcome) = oneshot::channel();
    leader.detaches.send(reply).await.unwrap();
    assert_eq!(outcome.await, Ok(Ok(())));
    assert_eq!(member.state().archived("T", 0), None);
    leader
        .until("the rows to go", || !member.state().has_archive())
        .await;
    for table in [
        table::ARCHIVE_CHUNKS,
        table::ARCHIVE_PACKS,
        table::ARCHIVE_DEAD,
    ] {
        assert_eq!(member.state().rows(table, &[], 1).unwrap(), []);
    }
    member.trim();
    assert_eq!(member.state().log_start(), member.last_segment());
    assert!(*member.objects.0.lock() == objects && other.0.lock().is_empty());
}

#[tokio::test]
async fn a_full_disk_gives_up_segments_only_if_that_is_configured() {
    let member = archived(1).await;
    member
        .store
        .log
        .purge(member.store.log.next_index() - 2)
        .unwrap();
    member.fill("T", 4);
    member.store.log.update_budget(|it| it.near_warning = true);
    let is_blocked = || member.state().archive_barrier().unwrap().is_some();
    let leader = member.lead(Bucket::default());
    leader.until_failed("no archiveUrl").await;
    assert!(is_blocked());
    member.options.lock().drop_when_full = true;
    leader.until("the barrier to move", || !is_blocked()).await;
    drop(leader);
    assert_eq!(rows::totals(member.state()).unwrap().dropped, 4);

    member.store.log.update_budget(|it| it.near_warning = false);
    member.fill("T", 2);
    member.archive().await;
    let sent = member.sent("T", 0);
    assert_eq!(member.history("T").await, [&sent[..5], &sent[9..]].concat());
}

/// Both sides have one log ID, and may reach one bucket although they do not reach each other.
#[tokio::test]
async fn the_sides_of_a_takeover_do_not_delete_each_others_packs() {
    let (old, new) = (archived(1).await, archived(1).await);
    old.fill("T", 5);
    old.archive().await;
    let packs = old.stored();
    new.term.store(1 << 32, SeqCst);
    let orphan = PackId {
        segment: 1,
        term: 1 << 32,
        number: 0,
    };
    old.objects
        .0
        .lock()
        .insert(orphan.object("first"), Bytes::new());
    let leader = new.lead(old.bucket());
    let is_listed = || !old.stored().contains(&orphan.object("first"));
    leader.until("the listing", is_listed).await;
    assert_eq!(old.stored(), packs, "only the old side has these messages");

    old.delete_topic("T");
    old.lead_until("the expiry", || live_packs(&old) == 0).await;
    old.now_ms.fetch_add(1000, SeqCst);
    old.lead(old.bucket()).until_failed("takeover").await;
    assert_eq!(old.stored(), packs);
}

/// The standby may have the step that commits the pack, and a takeover would apply it.
#[tokio::test]
async fn a_deposed_leaders_pack_stays_until_all_members_follow() {
    let member = archived(1).await;
    member.has_lagging_standby.store(true, SeqCst);
    let leader = member.lead(member.bucket());
    let orphan = |term| {
        let (segment, number) = (1, 0);
        let id = PackId {
            segment,
            term,
            number,
        };
        let name = id.object("first");
        member.objects.0.lock().insert(name.clone(), Bytes::new());
        name
    };
    let term = member.term.load(SeqCst);
    let (earlier, own) = (orphan(term - 1), orphan(term));
    // Uses up the number of `own`.
    member.fill("T", 5);
    let is_gone = |name| !member.stored().contains(name);
    leader.until("the listing", || is_gone(&own)).await;
    assert!(!is_gone(&earlier));
    member.has_lagging_standby.store(false, SeqCst);
    leader.until("the next listing", || is_gone(&earlier)).await;
}

/// The second group's backup predates its copies, and the first group's objects are deleted.
#[tokio::test]
async fn a_group_that_is_restored_twice_finds_the_copies_of_its_parent() {
    let member = archived(2).await;
    let mut settings = rows::settings(member.state()).unwrap().unwrap();
    settings.origins = vec![std::mem::replace(&mut settings.prefix, "second".into())];
    settings.marker = settings.marker.replace("first", "second");
    member.write(vec![
        rows::put(raftmq_proto::archive::SETTINGS, &settings),
        Write::put(table::GROUP, table::LOG_ID, "third"),
    ]);
    let objects = std::mem::take(&mut *member.objects.0.lock()).into_iter();
    let copies = objects.map(|(name, bytes)| (name.replace("first", "second"), bytes));
    *member.objects.0.lock() = copies.collect();
    assert_eq!(member.history("T").await, member.sent("T", 0));

    let is_copied = || {
        let settings = rows::settings(member.state()).unwrap().unwrap();
        settings.prefix == "third" && settings.origins.is_empty()
    };
    member.lead_until("the copies", is_copied).await;
    let is_own = |name: &String, _: &mut Bytes| name.starts_with("third/");
    member.objects.0.lock().retain(is_own);
    assert_eq!(member.history("T").await, member.sent("T", 0));
}

/// Groups with one log ID give their packs the same names, offsets and sizes.
#[tokio::test]
async fn a_pack_of_another_topic_or_history_is_not_served() {
    let member = archived(1).await;
    for (topic, later_ms, words) in [("U", 0, "another topic"), ("T", 1, "other store times")] {
        let other = Member::new(64 << 10);
        other.now_ms.fetch_add(later_ms, SeqCst);
        other.put_topic(topic, "10h");
        other.fill(topic, 5);
        other.archive().await;
        let (name, row) = (
            other.stored().pop_first().unwrap(),
            first_chunk(&other, topic),
        );
        assert!(member.stored().contains(&name));
        let pack = other.objects.0.lock()[&name].clone();
        member.objects.0.lock().insert(name, pack);
        // The sizes after compression need not be equal.
        let key = member.state().archive_key("T", 0).unwrap();
        let own = ChunkRow {
            stored: row.stored,
            ..first_chunk(&member, "T")
        };
        let (key, own) = (key.chunk_key(own.end()), own.encode_to_vec());
        member.write(vec![Write::put(table::ARCHIVE_CHUNKS, key, own)]);
        let error = member.replay(&member.reader(1 << 20), "T", 0).await;
        let error = error.unwrap_err().to_string();
        assert!(error.contains(words), "{error}");
    }
}

fn first_chunk(member: &Member, topic: &str) -> ChunkRow {
    let key = member.state().archive_key(topic, 0).unwrap();
    member.state().chunks(key, 0, 1).unwrap()[0]
}
