//! Packs that the bucket loses.

use std::sync::Arc;
use std::time::Duration;

use raftmq_archive::Bucket;

use crate::lifecycle::archived;
use crate::member::Member;

/// A group whose first pack is trimmed, and whose next two are not.
async fn uploaded() -> Arc<Member> {
    let member = archived(1).await;
    member.upgrade();
    (0..2).for_each(|_| member.fill("T", 5));
    let is_uploaded = || member.packs().len() == 3;
    member.lead_until("the uploads", is_uploaded).await;
    member
}

#[tokio::test]
async fn a_trim_waits_until_lost_packs_are_uploaded_again() {
    for min in [0, 7] {
        let member = uploaded().await;
        // No listing would find the loss.
        member.options.lock().delete_delay = Duration::from_secs(3600);
        member.purge("T", 0, min);
        let names = Vec::from_iter(member.stored());
        let before = member.objects.0.lock().clone();
        member.objects.0.lock().remove(&names[1]);
        let truncated = before[&names[2]].slice(..20);
        member.objects.0.lock().insert(names[2].clone(), truncated);

        let (state, end) = (member.state(), member.last_segment());
        let leader = member.lead(member.bucket());
        assert_eq!(state.request_trim(end), state.log_start());
        let is_confirmed = || state.request_trim(end) == end;
        leader.until("the confirmation", is_confirmed).await;
        member.trim();
        assert_eq!(state.log_start(), end);
        let sent = member.sent("T", 0);
        assert_eq!(member.history("T").await, sent[min as usize..]);
        // Only a pack that has changed gets a new name.
        let objects = member.objects.0.lock();
        assert_eq!(objects.contains_key(&names[1]), min == 0);
        assert_eq!(objects[&names[2]], before[&names[2]]);
    }
}

#[tokio::test]
async fn a_listing_replaces_lost_packs_and_reports_the_others() {
    let member = uploaded().await;
    let (names, before) = (member.stored(), member.objects.0.lock().clone());
    let is_kept = |name: &String, _: &mut _| !names.contains(name);
    member.objects.0.lock().retain(is_kept);
    let (leader, first) = (member.lead(member.bucket()), names.first().unwrap());
    let lost = || leader.failures.lost();
    leader.until("the report", || !lost().is_empty()).await;
    assert_eq!(lost(), [format!("archive object {first} is missing")]);
    assert!(member.stored().iter().eq(names.iter().skip(1)));

    let pack = before[first].clone();
    member.objects.0.lock().insert(first.clone(), pack);
    leader.until("no report", || lost().is_empty()).await;
}

#[tokio::test]
async fn only_a_full_disk_with_the_override_trims_without_the_bucket() {
    let member = uploaded().await;
    let (state, log) = (member.state(), &member.store.log);
    let (start, end) = (state.log_start(), member.last_segment());
    log.purge(log.last_before(start).unwrap().unwrap().index)
        .unwrap();
    log.update_budget(|it| it.near_warning = true);
    let leader = member.lead(Bucket::default());
    state.request_trim(end);
    leader.until_failed("no archiveUrl").await;
    assert_eq!(state.archive_barrier().unwrap(), Some(start));
    member.options.lock().drop_when_full = true;
    let may_trim = || state.request_trim(end) > start;
    leader.until("the waiver", may_trim).await;
}
