//! The invariants of the three decisions, for random facts. They are stated without the order of
//! the rules, so they fail if a rule loses or gains precedence.

use proptest::option::of;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed};
use raftmq_positions::{
    Arrival, Begin, Caller, Commit, Effect, Member, Origin, Pull, Queue, Reason, ResetStage,
    Sender, Start, Verdict, Visit, Wish, commit, pull, start,
};

/// Few values, so that equal offsets are common.
const OFFSETS: std::ops::Range<i64> = 0..8;

fn origins() -> impl Strategy<Value = Origin> {
    prop_oneof![
        select(vec![Origin::Here, Origin::Unrecorded, Origin::Returning]),
        of(OFFSETS).prop_map(|cut| Origin::InDoubt { cut }),
    ]
}

prop_compose! {
    fn queues()(min in OFFSETS, length in OFFSETS, gate in of(OFFSETS)) -> Queue {
        Queue { min, max: min + length, gate }
    }
}

prop_compose! {
    fn pulls()(
        caller in select(vec![
            Caller::Clustering, Caller::Broadcasting, Caller::Unannounced, Caller::Link, Caller::System,
        ]),
        member in select(vec![Member::Leader, Member::Follower, Member::Alone]),
        offset in -1..16_i64,
        (waits, has_id, looked_up) in any::<(bool, bool, bool)>(),
        (committed, at_fork) in (of(OFFSETS), of(OFFSETS)),
        reset in proptest::option::weighted(0.2, (OFFSETS, select(vec![Reason::Reset, Reason::TopicDeleted]))),
        origin in origins(),
        queue in of(queues()),
    ) -> Pull {
        Pull { caller, member, offset, waits, has_id, committed, reset, origin, looked_up, at_fork, queue }
    }
}

/// The offset beyond which a consumer would skip messages of this history.
fn limit_in_doubt(it: &Pull) -> Option<i64> {
    let Origin::InDoubt { cut } = it.origin else {
        return None;
    };
    let own = match it.caller {
        _ if it.looked_up => None,
        Caller::Link | Caller::System => None,
        Caller::Broadcasting => it.at_fork,
        Caller::Clustering | Caller::Unannounced => it.committed.or(it.at_fork),
    };
    own.map(|it| it.max(cut.unwrap_or(it)))
}

fn target(verdict: Verdict) -> Option<(i64, Reason)> {
    match verdict {
        Verdict::Move(to, reason) | Verdict::Continue(to, reason) => Some((to, reason)),
        _ => None,
    }
}

proptest! {
    #![proptest_config(Config {
        cases: 20_000,
        rng_seed: RngSeed::Fixed(7),
        failure_persistence: None,
        ..Config::default()
    })]

    #[test]
    fn each_redirect_has_its_cause(it in pulls()) {
        let Some((to, reason)) = target(pull(&it)) else { return Ok(()) };
        let has_cause = match reason {
            Reason::Reset | Reason::TopicDeleted => it.reset == Some((to, reason)),
            Reason::Fork => to < it.offset && limit_in_doubt(&it).is_some_and(|limit| it.offset > limit),
            Reason::BelowMin => it.queue.is_some_and(|queue| it.offset < queue.min && to == queue.min),
            Reason::BeyondEnd => it.queue.is_some_and(|queue| {
                it.offset > queue.max && (queue.min..=queue.max).contains(&to)
            }),
        };
        prop_assert!(has_cause, "{to} {reason:?}");
        prop_assert!(it.member == Member::Leader || reason == Reason::BelowMin);
    }

    #[test]
    fn a_served_pull_has_no_cause_for_a_redirect(it in pulls()) {
        let verdict = pull(&it);
        if !matches!(verdict, Verdict::Serve | Verdict::ServeUntil(_)) {
            return Ok(());
        }
        prop_assert!(it.reset.is_none());
        prop_assert!(limit_in_doubt(&it).is_none_or(|limit| it.offset <= limit));
        if let Some(queue) = it.queue {
            prop_assert!(it.offset >= queue.min && (it.offset <= queue.max || it.member != Member::Leader));
            let commits = matches!(it.caller, Caller::Clustering | Caller::Unannounced);
            let gate = queue.gate.filter(|_| commits);
            prop_assert_eq!(verdict, gate.map_or(Verdict::Serve, Verdict::ServeUntil));
        }
    }

    #[test]
    fn resets_precede_forks_which_precede_the_bounds(it in pulls()) {
        let it = Pull { member: Member::Leader, has_id: true, ..it };
        let found = target(pull(&it));
        if it.reset.is_some() {
            prop_assert_eq!(found, it.reset);
        } else if limit_in_doubt(&it).is_some_and(|limit| it.offset > limit) {
            prop_assert_eq!(found.map(|it| it.1), Some(Reason::Fork));
            // Only a consumer that reads its group's offset can drop its buffer.
            let is_shared = it.committed.is_some() && it.caller != Caller::Broadcasting;
            prop_assert_eq!(matches!(pull(&it), Verdict::Move(..)), is_shared);
        }
    }

    #[test]
    fn a_consumer_that_follows_the_leader_is_served_after_three_redirects(it in pulls()) {
        let mut it = Pull { member: Member::Leader, has_id: true, ..it };
        for _ in 0..3 {
            match target(pull(&it)) {
                // The leader records the visit of a pull that it lets read the queue.
                Some((offset, Reason::BelowMin | Reason::BeyondEnd)) => {
                    it = Pull { offset, origin: Origin::Here, ..it };
                }
                Some((offset, _)) => it = Pull { offset, reset: None, ..it },
                None => break,
            }
        }
        prop_assert!(matches!(pull(&it), Verdict::Serve | Verdict::ServeUntil(_)), "{it:?}");
    }

    #[test]
    fn only_an_owner_or_a_tool_moves_a_group_back_and_no_foreign_offset_counts(
        (offset, floor, max) in (-1..10_i64, OFFSETS, OFFSETS),
        (committed, pulled, origin) in (of(OFFSETS), of(OFFSETS), origins()),
        (is_owner, is_tool) in any::<(bool, bool)>(),
        reset in prop_oneof![Just(ResetStage::None), Just(ResetStage::Open), OFFSETS.prop_map(ResetStage::Rereading)],
    ) {
        let arrival = Arrival { offset, committed, pulled, origin, is_owner, floor };
        let sender = if is_tool { Sender::Tool } else { arrival.sender() };
        let proven = match origin {
            Origin::InDoubt { cut } if !is_tool => cut.max(committed).unwrap_or(0),
            Origin::Returning if !is_tool => pulled.max(committed).unwrap_or(0),
            _ => i64::MAX,
        };
        let is_valid = (0..=max).contains(&offset) && offset <= proven;
        let is_free = is_valid && !reset.overrules(offset);
        let is_back = committed.is_some_and(|it| offset < it);
        let effect = commit(&Commit { sender, offset, committed, max, reset });
        prop_assert_eq!(effect == Effect::Advance, is_free && committed.is_none_or(|it| offset > it));
        prop_assert_eq!(effect == Effect::Rewind, is_free && is_back && is_owner && !is_tool && offset >= floor);
        prop_assert_eq!(effect == Effect::Reset, is_valid && is_tool && (is_back || !is_free));
        prop_assert_eq!(effect == Effect::Reject, !is_valid && offset <= proven);
    }

    #[test]
    fn only_a_new_group_on_an_old_queue_skips_messages(
        wish in select(vec![Wish::Committed, Wish::Unstated, Wish::First, Wish::Last]),
        (committed, queue) in (of(OFFSETS), queues()),
        (is_known, is_young) in any::<(bool, bool)>(),
    ) {
        let Queue { min, max, .. } = queue;
        let may_skip = !is_known && !is_young && wish != Wish::First;
        let begin = start(&Start { wish, committed, is_known, is_young, min, max });
        prop_assert_eq!(committed.map(Begin::Committed), Some(begin).filter(|it| matches!(it, Begin::Committed(_))));
        match begin {
            Begin::Committed(_) => {}
            Begin::Known(at) => prop_assert!(is_known && at == min),
            Begin::New(at) => prop_assert_eq!(at, if may_skip { min.max(max - 1) } else { min }),
            Begin::ClientChooses => prop_assert!(wish == Wish::Committed || (may_skip && wish == Wish::Unstated)),
        }
    }
}

/// The visit after each of these pulls of one connection, whose group has the offset 5.
fn visits(caller: Caller, offsets: &[i64]) -> Vec<(u64, i64)> {
    let mut visit = Visit::default();
    let next = |&offset: &i64| {
        let origin = match visit {
            Visit { since: 0, .. } => Origin::InDoubt { cut: None },
            Visit { stale: 0, .. } => Origin::Here,
            _ => Origin::Returning,
        };
        let facts = Pull {
            caller,
            offset,
            origin,
            committed: Some(5),
            ..Pull::default()
        };
        visit = visit.after(&facts, pull(&facts), 700);
        (visit.since, visit.stale)
    };
    offsets.iter().map(next).collect()
}

#[test]
fn a_consumer_is_watched_until_it_is_back_at_its_old_offset() {
    let expected = [(0, 9), (700, 9), (700, 9), (700, 0)];
    assert_eq!(visits(Caller::Clustering, &[9, 5, 8, 9]), expected);
}

#[test]
fn a_link_proves_its_offset_by_reading_on() {
    assert_eq!(
        visits(Caller::Link, &[9, 9, 10]),
        [(0, 9), (0, 9), (700, 0)]
    );
}
