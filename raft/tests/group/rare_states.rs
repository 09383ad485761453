//! States that the simulation reaches in one of thousands of seeds. Each test writes its state into
//! the stores, so it meets its case however the code changes.

use std::fs;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::FutureExt;
use raftmq_raft::{Group, GroupOptions, Takeover};

use crate::support::logs::said;
use crate::support::prepared::Entry::{self, Blank, Voters};
use crate::support::prepared::save_vote;
use crate::support::{Cluster, Echo, submit, until};

/// A group of three after its first election.
const FORMED: [Entry; 2] = [Voters(0, &[&[0, 1, 2]]), Blank(1)];
/// A group of two, which member 0 is leaving.
const LEAVING: [Entry; 3] = [Voters(0, &[&[0, 1]]), Blank(1), Voters(1, &[&[0, 1], &[1]])];

async fn prepared(name: &str, members: u64, entries: &[Entry]) -> Cluster {
    prepared_with(name, members, entries, |_| {}).await
}

async fn prepared_with(
    name: &str,
    members: u64,
    entries: &[Entry],
    tune: fn(&mut GroupOptions),
) -> Cluster {
    let mut cluster = Cluster::new(name, members);
    cluster.tune = tune;
    for id in 0..members {
        cluster.append(id, entries).await;
    }
    cluster
}

/// Puts the last member into a region of its own.
fn two_regions(options: &mut GroupOptions) {
    let is_last = options.self_id + 1 == options.peers.len() as u64;
    options.region = if is_last { "west" } else { "east" }.to_owned();
}

async fn assert_serves(cluster: &mut Cluster, members: &[u64]) {
    cluster.start_together(members).await;
    cluster.store("t", 0, b"after").await;
    cluster.assert_equal().await;
}

async fn until_leader(cluster: &Cluster, id: u64) {
    let role = cluster.group(id).role();
    until("the member leads", || role.borrow().serving.then_some(())).await;
}

/// A power cut has left entry 3 on two members, and entry 2 on none.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hole_that_no_member_has_flushed_is_truncated() {
    let mut cluster = prepared("unflushed", 3, &FORMED).await;
    for id in 0..2 {
        let checkpoint = cluster.folder(id).join("commitlog/checkpoint");
        let before = fs::read(&checkpoint).unwrap();
        cluster.append(id, &[Blank(1); 2]).await;
        cluster.corrupt(id, 2..3).await;
        fs::write(&checkpoint, before).unwrap();
        // No start may record the hole as flushed for the next one.
        for _ in 0..2 {
            assert!(!cluster.open(id).await.log.holes()[0].flushed);
        }
    }
    assert_serves(&mut cluster, &[0, 1, 2]).await;
}

/// Only one voter can testify that it lacks the entry, because the other is recovering.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hole_that_a_later_leader_has_replaced_is_truncated() {
    let mut cluster = prepared("replaced", 3, &FORMED).await;
    cluster.append(0, &[Blank(1); 2]).await;
    cluster.corrupt(0, 2..3).await;
    cluster.mark_recovering(1).await;
    cluster.append(2, &[Blank(2)]).await;
    assert_serves(&mut cluster, &[0, 1, 2]).await;
}

/// No member has the end of the hole, and its beginning cannot be truncated.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hole_from_an_applied_entry_to_an_uncommitted_one_is_repaired() {
    let mut cluster = Cluster::started("straddles", 3).await;
    cluster.store("t", 0, b"before").await;
    cluster.settled().await;
    let id = (cluster.leader().await + 1) % 3;
    cluster.put_down(id).await;
    let last = cluster.open(id).await.log.last().unwrap();
    cluster.append(id, &[Blank(last.term); 2]).await;
    cluster.corrupt(id, last.index..last.index + 2).await;
    assert_serves(&mut cluster, &[id]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovering_member_votes_if_one_set_of_a_joint_consensus_needs_it() {
    let joint = [&FORMED[..], &[Voters(1, &[&[0, 1, 2], &[0, 3]])]].concat();
    let mut cluster = prepared("joint", 4, &joint).await;
    cluster.mark_recovering(0).await;
    cluster.start_together(&[0, 1, 2, 3]).await;
    cluster.leader().await;
}

/// The voters that member 0 remembers have left the group.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovering_member_learns_the_change_of_voters_that_it_has_lost() {
    let mut cluster = prepared("forgotten", 4, &FORMED).await;
    cluster.mark_recovering(0).await;
    let change = [Voters(1, &[&[0, 1, 2], &[0, 3]]), Voters(1, &[&[0, 3]])];
    cluster.append(3, &change).await;
    assert_serves(&mut cluster, &[0, 3]).await;
}

/// Only member 0 can be elected, because its log is longer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_leaves_its_own_removal_to_the_next_one() {
    let mut cluster = prepared("leaves", 2, &LEAVING).await;
    cluster.append(0, &[Blank(1)]).await;
    cluster.start_together(&[0, 1]).await;
    let store = cluster.group(1).store();
    let finished = until("the change is finished", || {
        let (entry, _) = store.state.membership()?;
        (entry.term > 1).then_some(entry)
    });
    let finished = finished.await;
    let first_election = store.log.log_id(LEAVING.len() as u64 + 1).unwrap();
    assert!(finished.term > first_election.term);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_former_voter_that_is_elected_transfers_the_leadership() {
    let mut cluster = prepared_with("former", 2, &LEAVING, two_regions).await;
    cluster.append(0, &[Voters(1, &[&[1]])]).await;
    cluster.start_together(&[0, 1]).await;
    until_leader(&cluster, 1).await;
}

/// The first leader was wiped before it had replicated anything.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_that_is_formed_again_reuses_no_term() {
    let mut cluster = Cluster::new("again", 3);
    for id in 1..3 {
        save_vote(&cluster.open(id).await, 1);
    }
    cluster.start_together(&[0, 1, 2]).await;
    let leader = cluster.group(cluster.leader().await);
    assert!(leader.store().log.log_id(1).unwrap().term > 1);
}

/// The first candidate lost its log. A member that has voted cannot write the first entry.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_that_have_only_voted_form_a_group() {
    let mut cluster = Cluster::new("voted", 3);
    for id in 0..3 {
        save_vote(&cluster.open(id).await, 1);
    }
    cluster.start_together(&[0, 1, 2]).await;
    let is_led = |it: &Cluster| it.groups.values().any(|it| it.role().borrow().serving);
    cluster.tend("a leader serves", is_led).await;
}

/// The order moves the leadership to the east, and the half-done change moves it to the west.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_switchover_that_is_reversed_during_joint_consensus_ends() {
    let mut cluster = prepared_with("reversed", 2, &LEAVING, two_regions).await;
    cluster.start_together(&[0, 1]).await;
    let leader = loop {
        let leader = cluster.group(cluster.leader().await);
        if leader.switch_region("east", Duration::ZERO).await.is_ok() {
            break leader;
        }
    };
    let has_ended = || leader.region_status().switchover.is_none().then_some(());
    until("the switchover ends", has_ended).await;
    until_leader(&cluster, 0).await;
}

/// A new leader queues sends before it serves.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_limit_holds_while_a_leadership_begins() {
    let entries = [Voters(0, &[&[0, 1]]), Blank(1)];
    let limited = |options: &mut GroupOptions| {
        two_regions(options);
        options.standby_lag_max = Some(Duration::from_millis(500));
    };
    let mut cluster = prepared_with("limited", 3, &entries, limited).await;
    cluster.start_together(&[0, 1, 2]).await;
    let is_limited = |group: &Group| group.region_status().is_lag_limited;
    let applies = || cluster.groups.values().all(is_limited).then_some(());
    until("the limit applies", applies).await;
    for id in [2, 1, 0] {
        cluster.put_down(id).await;
    }
    cluster.start_together(&[0, 1]).await;
    let sends = async {
        for group in cluster.groups.values().cycle() {
            submit(group, "t", 0, &[b"unprotected"]).await.unwrap_err();
            if group.role().borrow().serving {
                break;
            }
            tokio::task::yield_now().await;
        }
    };
    tokio::join!(sends, cluster.leader());
}

/// The members that could repair its log are lost with their region.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_waits_for_a_repair_is_fenced_by_a_takeover() {
    let mut cluster = prepared_with("fenced", 4, &FORMED, two_regions).await;
    cluster.append(0, &[Blank(1); 2]).await;
    cluster.corrupt(0, 2..3).await;
    cluster.start(3).await;
    let options = cluster.options(0);
    let fenced = options.fenced.clone();
    let start = tokio::spawn(Group::start(options, cluster.open(0).await, Echo::new(0)));
    let waits = || said("fenced", "no other member has the affected entries").pop();
    until("the repair waits", waits).await;

    let takeover = Takeover::new(&cluster.options(3), false);
    let takeover = tokio::spawn(async move { takeover.run().await });
    cluster.tend("a takeover", |_| takeover.is_finished()).await;
    takeover.await.unwrap().unwrap();
    until("the fence", || fenced.load(Relaxed).then_some(())).await;
    assert!(start.now_or_never().is_none());
}
