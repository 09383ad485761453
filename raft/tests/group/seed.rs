//! Members that cannot go on with what they have: too far behind, wiped, without a state, with
//! damaged bytes. Each is seeded from the others.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::BytesMut;
use parking_lot::Mutex;
use raftmq_raft::Group;
use raftmq_store::{EntryKind, LogId, NewEntry, Store};

use crate::support::bad_disk::BadDisk;
use crate::support::logs::said;
use crate::support::{Cluster, Echo, PATIENCE, SEGMENT, open_store, store_options, until};

/// A running group whose log is long enough to be trimmed.
async fn trimmed(name: &str) -> Cluster {
    let cluster = Cluster::started(name, 3).await;
    cluster.fill(3 * SEGMENT).await;
    cluster.settled().await;
    // A follower applies entries before it has flushed and acknowledged them. If it stopped then, a
    // trim would make the leader ask it to be seeded.
    let leader = cluster.group(cluster.leader().await);
    until("all members have acknowledged the log", || {
        let (last, members) = (leader.watermarks().last, leader.progress());
        members.iter().all(|it| it.matched == last).then_some(())
    })
    .await;
    cluster
}

async fn caught_up(cluster: &mut Cluster) {
    let what = "all members are up to date and vote";
    cluster
        .tend(what, |cluster| {
            let marks: Vec<_> = cluster.groups.values().map(|g| g.watermarks()).collect();
            let last = marks.iter().filter_map(|mark| mark.last).max();
            marks
                .iter()
                .all(|mark| mark.applied == last && mark.last == last)
                && !cluster.groups.values().any(|group| group.recovering())
        })
        .await;
    cluster.assert_equal().await;
}

/// Waits until a member has purged the segments with its holes.
async fn holes_purged(cluster: &Cluster, member: u64) {
    let is_purged = || cluster.group(member).store().log.holes().is_empty();
    until("the holes are purged", || is_purged().then_some(())).await;
}

/// A follower that is not the leader.
async fn follower(cluster: &Cluster) -> u64 {
    let leader = cluster.leader().await;
    (0..3).find(|id| *id != leader).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_was_down_past_the_log_is_seeded() {
    let mut cluster = trimmed("down").await;
    let away = follower(&cluster).await;
    cluster.stop(away).await;
    cluster.fill(3 * SEGMENT).await;
    cluster.trim(1).await;
    cluster.start(away).await;
    cluster.store("after", 0, b"one more").await;
    caught_up(&mut cluster).await;
    let log = &cluster.group(away).store().log;
    assert!(log.min_position() > 0, "the old log is gone");
    // From here on the member needs no seeding any more, also after a restart.
    cluster.kill(away);
    cluster.start(away).await;
    caught_up(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_is_seeded_and_does_not_vote_before() {
    let mut cluster = trimmed("wiped").await;
    let wiped = follower(&cluster).await;
    cluster.trim(2).await;
    cluster.put_down(wiped).await;
    fs::remove_dir_all(cluster.folder(wiped)).unwrap();
    cluster.start(wiped).await;
    assert!(cluster.group(wiped).recovering());
    caught_up(&mut cluster).await;
    // The member that was seeded votes now.
    let leader = cluster.leader().await;
    cluster.kill(leader);
    cluster.store("after", 0, b"by the remaining two").await;
    cluster.start(leader).await;
    caught_up(&mut cluster).await;
}

/// After a power cut with ASYNC_FLUSH the others elect no leader until the seeded member runs.
#[tokio::test(flavor = "multi_thread")]
async fn seeding_continues_while_all_others_are_recovering() {
    let mut cluster = trimmed("outage").await;
    for id in 0..3 {
        cluster.put_down(id).await;
    }
    fs::remove_dir_all(cluster.folder(2)).unwrap();
    let store = open_store(&cluster.options(2), cluster.folder(2)).await;
    store.want_seed("it was interrupted").unwrap();
    drop(store);
    for id in 0..2 {
        fs::write(cluster.folder(id).join("abort"), "an earlier boot\nasync\n").unwrap();
        cluster.start(id).await;
        assert!(cluster.group(id).recovering());
    }
    let seeded = tokio::time::timeout(Duration::from_secs(60), cluster.start(2));
    seeded.await.expect("seeding from a recovering member");
    caught_up(&mut cluster).await;
}

/// The others still have the whole log, which the leader could send. If it is long, the member is
/// seeded nevertheless.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_member_is_seeded_with_a_long_log() {
    let mut cluster = trimmed("whole").await;
    let wiped = follower(&cluster).await;
    cluster.put_down(wiped).await;
    fs::remove_dir_all(cluster.folder(wiped)).unwrap();
    let mut options = cluster.options(wiped);
    // The others' log is shorter than this.
    options.seed_from = 4 * SEGMENT;
    let store = open_store(&options, cluster.folder(wiped)).await;
    assert_eq!(store.log.last(), None);
    drop(store);
    options.seed_from = 2 * SEGMENT;
    let store = open_store(&options, cluster.folder(wiped)).await;
    assert!(store.log.end_position() > 2 * SEGMENT);
    drop(store);
    cluster.start(wiped).await;
    caught_up(&mut cluster).await;
}

/// A member that is being seeded has the source keep its log's beginning, but not while the disk there is full: clients' sends
/// are refused until something goes.
#[tokio::test(flavor = "multi_thread")]
async fn a_full_disk_does_not_wait_until_a_member_is_seeded() {
    let mut cluster = trimmed("crowded").await;
    let leader = cluster.leader().await;
    let (source, wiped) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.put_down(wiped).await;
    fs::remove_dir_all(cluster.folder(wiped)).unwrap();
    let mut options = cluster.options(wiped);
    (options.seed_from, options.seed_rate_max) = (SEGMENT, 100 * 1024);
    let folder = cluster.folder(wiped);
    let seeding = tokio::spawn(async move { drop(open_store(&options, folder).await) });
    let copies = cluster.folder(source).join("seeds");
    until("the source has made a copy", || {
        let mut copies = fs::read_dir(&copies).ok()?;
        copies.next().map(drop)
    })
    .await;
    let log = &cluster.group(source).store().log;
    log.set_full(Some("so the test says".into()));
    cluster.trim(1).await;
    log.set_full(None);
    seeding.abort();
    cluster.start(wiped).await;
    caught_up(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_state_is_fetched_or_built_again() {
    let mut cluster = trimmed("state").await;
    let member = follower(&cluster).await;
    // While the member has its whole log, the state is built again from it.
    cluster.put_down(member).await;
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    cluster.start(member).await;
    caught_up(&mut cluster).await;
    // Without the beginning of the log, the state is fetched, and the log stays.
    cluster.trim(2).await;
    cluster.put_down(member).await;
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    cluster.start(member).await;
    caught_up(&mut cluster).await;
}

/// The member's log is behind, begins earlier than the others', and ends with an entry that was
/// never committed.
#[tokio::test(flavor = "multi_thread")]
async fn seeding_reuses_the_segments_that_are_intact() {
    let mut cluster = trimmed("reuse").await;
    cluster.trim(3).await;
    let member = follower(&cluster).await;
    cluster.stop(member).await;
    let store = open_store(&cluster.options(member), cluster.folder(member)).await;
    let last = store.log.last().unwrap();
    let stray = NewEntry::Fresh {
        id: LogId::new(last.term, last.index + 1),
        kind: EntryKind::Blank,
        command_len: 0,
        body: BytesMut::new(),
    };
    store.log.append([stray], Box::new(drop)).unwrap();
    drop(store);
    cluster.fill(SEGMENT).await;
    cluster.settled().await;
    cluster.trim(3).await;
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    let path = cluster
        .folder(member)
        .join(format!("commitlog/{:020}", 2 * SEGMENT));
    // While it is open, no other file can get its inode.
    let kept = fs::File::open(&path).unwrap();
    cluster.start(member).await;
    assert_eq!(
        cluster.group(member).store().log.min_position(),
        2 * SEGMENT
    );
    caught_up(&mut cluster).await;
    assert_eq!(
        path.metadata().unwrap().ino(),
        kept.metadata().unwrap().ino()
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fetch_goes_on_where_it_was_cut() {
    let mut cluster = trimmed("cut").await;
    cluster.trim(3).await;
    let wiped = follower(&cluster).await;
    cluster.put_down(wiped).await;
    fs::remove_dir_all(cluster.folder(wiped)).unwrap();
    cluster.start(wiped).await;
    let group = cluster.group(wiped);
    until("it asks to be seeded", || {
        group.restart_wanted().borrow().clone()
    })
    .await;
    cluster.stop(wiped).await;
    let mut options = cluster.options(wiped);
    options.seed_rate_max = 4 * 1024 * 1024;
    let fetched = cluster.folder(wiped).join("commitlog/seed");
    let mut cuts = 0;
    loop {
        let opening = open_store(&options, cluster.folder(wiped));
        match tokio::time::timeout(Duration::from_millis(700), opening).await {
            Ok(store) => {
                drop(store);
                break;
            }
            Err(_elapsed) => cuts += 1,
        }
        assert!(cuts < 30, "it never gets further");
        // The thread that fetches ends by itself.
        tokio::time::sleep(Duration::from_millis(300)).await;
    }
    assert!(cuts > 0, "it was cut at least once");
    assert!(!fetched.exists());
    cluster.start(wiped).await;
    caught_up(&mut cluster).await;
}

/// Removes the second segment of a stopped member's log.
fn lose_a_segment(cluster: &Cluster, member: u64) {
    let second = format!("commitlog/{SEGMENT:020}");
    fs::remove_file(cluster.folder(member).join(second)).unwrap();
}

/// A segment of a follower is lost, and the others have trimmed it meanwhile. Nobody can send what
/// belongs there, and nobody needs it.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_starts_without_what_the_others_have_trimmed() {
    let mut cluster = trimmed("unneeded").await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    cluster.trim(1).await;
    lose_a_segment(&cluster, member);
    cluster.start(member).await;
    until("the hole is trimmed here too", || {
        assert_eq!(*cluster.group(member).restart_wanted().borrow(), None);
        let holes = cluster.group(member).store().log.holes();
        holes.is_empty().then_some(())
    })
    .await;
    caught_up(&mut cluster).await;
    let said = said("unneeded", "the other members have already trimmed:");
    assert!(!said.is_empty());
    assert!(said[0].contains("No action is needed"), "{said:?}");
}

/// Stops a member, and flips a bit in the last byte of the first entry of its log.
async fn corrupt_first_entry(cluster: &mut Cluster, member: u64) {
    let log = cluster.group(member).store().log.clone();
    let size = log
        .read(log.first_index(), log.first_index() + 1, None)
        .unwrap()[0]
        .raw
        .len();
    let nth = log.min_position() / SEGMENT;
    drop(log);
    cluster.put_down(member).await;
    flip(&cluster.folder(member), nth, size as u64 - 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_entry_that_no_member_has_can_be_given_up() {
    let mut cluster = Cluster::started("lone", 1).await;
    cluster.fill(3 * SEGMENT).await;
    cluster.trim(3).await;
    corrupt_first_entry(&mut cluster, 0).await;
    cluster.tune = |options| options.vote_despite_loss = true;
    cluster.start(0).await;
    cluster.store("after", 0, b"one more").await;
}

/// Between a trim and its purge, the state no longer knows the ID of the first entry.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_entry_can_be_given_up_between_its_trim_and_its_purge() {
    let mut cluster = Cluster::started("unpurged", 1).await;
    cluster.fill(3 * SEGMENT).await;
    cluster.trim(3).await;
    corrupt_first_entry(&mut cluster, 0).await;
    cluster.tune = |options| options.vote_despite_loss = true;
    let options = cluster.options(0);
    let store = open_store(&options, cluster.folder(0)).await;
    store.state.adopt_trim(store.log.end_position());
    assert!(store.state.log_start() > store.log.min_position());
    store.state.persist().unwrap();
    drop(store);
    cluster.start(0).await;
    cluster.store("after", 0, b"one more").await;
    holes_purged(&cluster, 0).await;
}

/// Trims the first segment of a stopped member, and corrupts its end, so that it cannot be purged.
fn trim_with_corrupt_end(store: &Store) {
    store.state.adopt_trim(store.log.min_position() + SEGMENT);
    store.state.persist().unwrap();
    let last = store.log.last_before(store.state.log_start());
    let last = last.unwrap().unwrap().index;
    let last = store.log.read(last, last + 1, None).unwrap().remove(0);
    let end = last.position + last.raw.len() as u64 - 1;
    flip(store.root(), end / SEGMENT, end % SEGMENT);
}

/// No member can read the ID of its first entry, or purge the segment with it.
#[tokio::test(flavor = "multi_thread")]
async fn a_group_starts_whose_trimmed_segment_is_corrupt_at_both_ends() {
    for (size, is_next_corrupt) in [(1, false), (1, true), (3, false)] {
        let mut cluster = Cluster::started(&format!("ends{size}{is_next_corrupt}"), size).await;
        cluster.fill(3 * SEGMENT).await;
        cluster.settled().await;
        for member in 0..size {
            corrupt_first_entry(&mut cluster, member).await;
        }
        cluster.tune = |options| options.vote_despite_loss = true;
        for member in 0..size {
            let store = open_store(&cluster.options(member), cluster.folder(member)).await;
            trim_with_corrupt_end(&store);
            if is_next_corrupt {
                let next = store.log.first_index_from(SEGMENT).unwrap();
                for entry in store.log.read(next, next + 2, None).unwrap() {
                    flip(store.root(), 1, entry.position - SEGMENT + 16);
                }
            }
        }
        cluster.start_all().await;
        cluster.store("after", 0, b"one more").await;
        // The next trim removes the corrupt segments.
        cluster.trim(1).await;
        for member in 0..size {
            holes_purged(&cluster, member).await;
        }
    }
}

/// The Raft core reads the first entry at its start, although it was applied long ago.
#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_first_entry_is_repaired_at_the_start() {
    let mut cluster = trimmed("first").await;
    cluster.trim(3).await;
    let member = follower(&cluster).await;
    corrupt_first_entry(&mut cluster, member).await;
    cluster.start(member).await;
    caught_up(&mut cluster).await;
    assert!(!said("first", "repaired corruption in the log").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_first_entry_that_the_others_have_trimmed_is_skipped() {
    let mut cluster = trimmed("gone").await;
    cluster.trim(3).await;
    let member = follower(&cluster).await;
    corrupt_first_entry(&mut cluster, member).await;
    cluster.trim(1).await;
    cluster.start(member).await;
    holes_purged(&cluster, member).await;
    caught_up(&mut cluster).await;
    assert_eq!(said("gone", "fetched the log and state"), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_trimmed_segment_that_is_corrupt_at_both_ends_is_skipped() {
    let mut cluster = trimmed("during").await;
    cluster.trim(3).await;
    let member = follower(&cluster).await;
    corrupt_first_entry(&mut cluster, member).await;
    let options = cluster.options(member);
    let store = open_store(&options, cluster.folder(member)).await;
    cluster.trim(1).await;
    trim_with_corrupt_end(&store);
    drop(store);
    cluster.start(member).await;
    holes_purged(&cluster, member).await;
    caught_up(&mut cluster).await;
}

/// A lost segment is trimmed elsewhere, but the follower has to apply its entries once more: it is
/// seeded, and says why.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_is_seeded_that_needs_what_the_others_have_trimmed() {
    let mut cluster = trimmed("needed").await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    cluster.trim(1).await;
    lose_a_segment(&cluster, member);
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    cluster.start(member).await;
    caught_up(&mut cluster).await;
    assert_eq!(said("needed", "not on a quorum"), [""; 0]);
    let said = said("needed", "the other members have already trimmed them");
    assert!(!said.is_empty());
    assert!(said[0].contains("No action is needed"), "{said:?}");
}

/// The same, but the others start later, so that the follower finds out only while it starts.
#[tokio::test(flavor = "multi_thread")]
async fn a_member_that_waits_for_the_others_says_that_they_have_trimmed() {
    let mut cluster = trimmed("later").await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    cluster.trim(1).await;
    let others: Vec<u64> = cluster.groups.keys().copied().collect();
    for other in &others {
        cluster.put_down(*other).await;
    }
    lose_a_segment(&cluster, member);
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    let options = cluster.options(member);
    let store = open_store(&options, cluster.folder(member)).await;
    let echo = Echo {
        member,
        held: Mutex::default(),
    };
    let starting = tokio::spawn(Group::start(options, store, Arc::new(echo)));
    for other in others {
        cluster.start(other).await;
    }
    let group = starting.await.unwrap().unwrap();
    cluster.groups.insert(member, group);
    caught_up(&mut cluster).await;
    assert_eq!(said("later", "not on a quorum"), [""; 0]);
    let said = said("later", "the other members have already trimmed them");
    assert!(!said.is_empty());
    assert!(said[0].contains("No action is needed"), "{said:?}");
}

/// Starts a member whose log has lost its second segment, on a disk that is in trouble, and waits until it says so. Then the
/// disk is sound again.
async fn start_in_trouble(
    cluster: &mut Cluster,
    member: u64,
    disk: BadDisk,
    trouble: impl Fn(bool),
) {
    let options = cluster.options(member);
    let places = store_options(cluster.folder(member), &options.group, member);
    let store = Store::open_on(Arc::new(disk), places).unwrap();
    let last = store.log.last();
    let log = store.log.clone();
    trouble(true);
    let echo = Echo {
        member,
        held: Mutex::default(),
    };
    let starting = tokio::spawn(Group::start(options, store, Arc::new(echo)));
    until("it waits for the disk", || {
        let waits = !said(&cluster.name, "cannot be repaired yet").is_empty();
        (waits || starting.is_finished() || log.last() != last).then_some(())
    })
    .await;
    assert_eq!(log.last(), last, "the log is truncated");
    assert!(!starting.is_finished(), "the start ended");
    drop(log);
    trouble(false);
    let group = starting.await.unwrap().unwrap();
    cluster.groups.insert(member, group);
    caught_up(cluster).await;
    assert_eq!(said(&cluster.name, "truncated the log"), [""; 0]);
}

/// The others have the lost segment, and there is no room for it: the member waits until there is.
#[tokio::test(flavor = "multi_thread")]
async fn a_lost_segment_waits_for_room() {
    let mut cluster = trimmed("room").await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    lose_a_segment(&cluster, member);
    let disk = BadDisk::default();
    let now = disk.0.clone();
    now.segment.store(SEGMENT, Ordering::Release);
    let full = |full| now.full.store(full, Ordering::Release);
    start_in_trouble(&mut cluster, member, disk, full).await;
    let said = said("room", "cannot be repaired yet");
    assert!(said[0].contains("not enough disk space"), "{said:?}");
}

/// The member has to apply the lost segment once more, and cannot read what follows there. So it does not know whether the
/// entries of the others fit, which does not mean that no member has them.
#[tokio::test(flavor = "multi_thread")]
async fn trouble_with_the_disk_does_not_truncate_the_log() {
    let mut cluster = trimmed("unsure").await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    lose_a_segment(&cluster, member);
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    let disk = BadDisk::default();
    let now = disk.0.clone();
    now.segment.store(2 * SEGMENT, Ordering::Release);
    let unreadable = |unreadable| now.unreadable.store(unreadable, Ordering::Release);
    start_in_trouble(&mut cluster, member, disk, unreadable).await;
}

/// No member has what is lost. An operator may give it up, and the group goes on with the rest.
#[tokio::test(flavor = "multi_thread")]
async fn what_no_member_has_can_be_given_up() {
    let mut cluster = Cluster::started("alone", 1).await;
    cluster.fill(3 * SEGMENT).await;
    cluster.put_down(0).await;
    lose_a_segment(&cluster, 0);
    cluster.tune = |options| options.vote_despite_loss = true;
    cluster.start(0).await;
    cluster.store("after", 0, b"one more").await;
}

/// Flips a bit at `offset` in the nth segment of a member.
fn flip(folder: &Path, nth: u64, offset: u64) {
    let path = folder.join(format!("commitlog/{:020}", nth * SEGMENT));
    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .open(path)
        .unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[byte[0] ^ 0x10], offset).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn flipped_bytes_of_two_members_are_mended_by_each_other() {
    let mut cluster = Cluster::new("flips", 3);
    cluster.tune = |options| options.scrub_rate = 1 << 30;
    cluster.start_all().await;
    cluster.fill(3 * SEGMENT).await;
    cluster.settled().await;
    for id in 0..3 {
        cluster.put_down(id).await;
    }
    flip(&cluster.folder(0), 0, SEGMENT / 2);
    flip(&cluster.folder(1), 1, SEGMENT / 3);
    flip(&cluster.folder(1), 2, SEGMENT / 2);
    // The third one stays away: the two have only each other.
    cluster.start(0).await;
    cluster.start(1).await;
    until("damage is found and repaired", || {
        let mended = |id: u64| {
            let group = cluster.group(id);
            group.scrub_stats().passes() > 0 && group.store().log.holes().is_empty()
        };
        (mended(0) && mended(1)).then_some(())
    })
    .await;
    cluster.start(2).await;
    caught_up(&mut cluster).await;
    for nth in 0..3 {
        let path = |id| {
            let folder = cluster.folder(id);
            folder.join(format!("commitlog/{:020}", nth * SEGMENT))
        };
        let bytes = |id| fs::read(path(id)).unwrap();
        assert!(
            bytes(0) == bytes(2) && bytes(1) == bytes(2),
            "segment {nth}"
        );
    }
}

/// Entries that are applied again at a start are read before the Raft core runs. Damage that is
/// found only then is repaired too.
#[tokio::test(flavor = "multi_thread")]
async fn damage_met_while_the_log_is_applied_again_is_mended() {
    let mut cluster = Cluster::started("replay", 3).await;
    cluster.fill(2 * SEGMENT).await;
    cluster.settled().await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    fs::remove_dir_all(cluster.folder(member).join("state")).unwrap();
    flip(&cluster.folder(member), 0, SEGMENT / 2);
    cluster.start(member).await;
    caught_up(&mut cluster).await;
    assert!(cluster.group(member).store().log.holes().is_empty());
}

/// The leader meets damage when it sends old entries to a follower that was away.
#[tokio::test(flavor = "multi_thread")]
async fn damage_met_while_a_follower_catches_up_is_mended() {
    let mut cluster = Cluster::new("old", 3);
    cluster.tune = |options| options.scrub_rate = 0;
    cluster.start_all().await;
    cluster.store("t", 0, b"one").await;
    let away = follower(&cluster).await;
    cluster.put_down(away).await;
    cluster.fill(2 * SEGMENT).await;
    cluster.settled().await;
    // A process verifies only what it did not write itself a moment ago.
    let others: Vec<u64> = cluster.groups.keys().copied().collect();
    for id in &others {
        cluster.put_down(*id).await;
    }
    for id in others {
        cluster.start(id).await;
    }
    let leader = cluster.leader().await;
    flip(&cluster.folder(leader), 0, SEGMENT / 2);
    cluster.start(away).await;
    caught_up(&mut cluster).await;
    let leader = cluster.group(leader);
    assert_eq!(*leader.fatal().borrow(), None);
    assert!(leader.store().log.holes().is_empty());
}

/// Without its vote file a member could vote twice in a term.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_vote_costs_the_vote_until_caught_up() {
    let mut cluster = Cluster::started("novote", 3).await;
    cluster.store("t", 0, b"one").await;
    let member = follower(&cluster).await;
    for id in 0..3 {
        cluster.put_down(id).await;
    }
    fs::remove_file(cluster.folder(member).join("vote")).unwrap();
    cluster.start(member).await;
    assert!(cluster.group(member).recovering());
    cluster.start_all().await;
    caught_up(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_vote_costs_the_vote_until_caught_up() {
    let mut cluster = Cluster::started("vote", 3).await;
    cluster.store("t", 0, b"one").await;
    let member = follower(&cluster).await;
    cluster.put_down(member).await;
    let path = cluster.folder(member).join("vote");
    let mut bytes = fs::read(&path).unwrap();
    bytes[9] ^= 1; // in both copies
    bytes[4096 + 9] ^= 1;
    fs::write(&path, bytes).unwrap();
    // Without the others this member cannot catch up.
    for other in (0..3).filter(|other| *other != member) {
        cluster.put_down(other).await;
    }
    cluster.start(member).await;
    assert!(cluster.group(member).recovering());
    // The Raft core tells the membership once it runs.
    let own = async {
        loop {
            let status = cluster.group(member).member_status().await;
            if let Some(own) = status.into_iter().find(|status| status.id == member) {
                return own;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let own = tokio::time::timeout(PATIENCE, own).await;
    let own = own.expect("the member knows its membership");
    assert!(own.answers && own.recovering);
    for other in (0..3).filter(|other| *other != member) {
        cluster.start(other).await;
    }
    caught_up(&mut cluster).await;
}
