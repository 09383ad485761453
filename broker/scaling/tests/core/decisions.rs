use std::collections::BTreeSet;

use raftmq_proto::body::TopicConfig;
use raftmq_scaling::Topic;
use raftmq_scaling::balance::{Placement, plan};
use raftmq_scaling::inventory::{Inventory, Item, State};
use raftmq_scaling::resize::without_offsets;
use raftmq_scaling::retire::{Kind, Remainder, Scope, obstacles, of_topic, parse_abandoned};
use raftmq_scaling::unread::Sample;

fn inventory(topics: &[&str]) -> Inventory {
    let item = |name: &&str| {
        let mut config = TopicConfig::new(*name, 4, 6);
        if *name == "Once" {
            config.attributes.insert("dedup.window".into(), "60".into());
        }
        if *name == "Lite" {
            let attribute = ("message.type".into(), "LITE".into());
            config.attributes.extend([attribute]);
        }
        let topic = Topic {
            config,
            is_ordered: *name == "Fifo",
            ..Topic::default()
        };
        (format!("Topic:{name}"), Item::Topic(topic.into()))
    };
    Inventory {
        is_writable: true,
        items: topics.iter().map(item).collect(),
        has_more: false,
    }
}

fn abandoning(list: &str) -> Scope {
    Scope {
        abandoned: parse_abandoned(list).unwrap(),
        ..Scope::default()
    }
}

#[test]
fn only_unordered_topics_of_all_groups_are_copied() {
    let source = inventory(&["All", "Fifo", "Lone", "Once", "Same", "Sel1"]);
    let other = inventory(&["All", "Fifo", "Once", "Same", "Sel1"]);
    let found = inventory(&["Same", "X"]).differences(&source, &[&other], &["Sel*"]);
    let found = Vec::from_iter(found.iter().map(|it| (&it.item[6..], it.state)));
    let expected = [
        ("All", State::Missing),
        ("Fifo", State::Ordered),
        ("Lone", State::Skipped),
        ("Once", State::Deduplicated),
        ("Sel1", State::Skipped),
        ("X", State::Extra),
    ];
    assert_eq!(found, expected);
}

#[test]
fn pages_add_up_to_the_inventory() {
    let mut whole = Inventory::default();
    whole
        .items
        .extend((0..9).map(|n| (n.to_string(), Item::Row("x".repeat(700_000)))));
    let (mut sum, mut after, mut pages) = (Inventory::default(), Some(String::new()), 0);
    while let Some(key) = after {
        (after, pages) = (sum.add(whole.clone().page(&key)), pages + 1);
    }
    assert!(sum.items == whole.items && pages == 4, "{pages} pages");
}

#[test]
fn a_topic_needs_another_writable_group() {
    let (own, mut others) = (inventory(&["A", "B", "Fifo"]), [inventory(&["A", "Fifo"])]);
    let found = obstacles("a", &own, &others, &Scope::default());
    assert!(
        matches!(&found[..], [b, fifo] if b.contains("Topic:B") && fifo.contains("resizeTopic"))
    );
    let scope = abandoning("topic:B， Topic:F*");
    assert!(obstacles("a", &own, &others, &scope).is_empty());
    others[0].is_writable = false;
    assert_eq!(obstacles("a", &own, &others, &scope).len(), 1);
}

#[test]
fn a_parent_of_lite_topics_is_neither_copied_nor_moved() {
    let parent = inventory(&["Lite"]);
    let found = inventory(&[]).differences(&parent, &[&parent], &[]);
    assert!(matches!(&found[..], [it] if it.state == State::Lite));
    let found = obstacles("a", &parent, &[inventory(&["Lite"])], &Scope::default());
    assert!(matches!(&found[..], [it] if it.contains("has lite topics")));
}

#[test]
fn a_missing_or_trimmed_offset_counts_all_stored_messages() {
    let (groups, none) = (BTreeSet::from(["g".to_owned()]), BTreeSet::new());
    let (queues, offset) = ([5..10, 0..3, 0..4], |_: &str, id| {
        [Some(2), None, Some(4)][id as usize]
    });
    let first = |topic, who| {
        let item = of_topic(topic, &queues, who, offset).remove(0);
        (item.kind, item.count)
    };
    assert_eq!(first("T", (&groups, &none)), (Kind::Lag, 8));
    assert_eq!(first("T", (&none, &groups)), (Kind::Broadcast, 12));
    assert_eq!(first("T", (&none, &none)), (Kind::Unread, 12));
    assert_eq!(first("%DLQ%g", (&none, &none)), (Kind::DeadLetters, 12));
}

#[test]
fn only_what_is_named_is_abandoned() {
    let timers = Remainder::new(Kind::Timers, 1);
    assert!(abandoning("Topic:*,Group:*,deadLetters").waits_for(&timers));
    assert!(!abandoning("TIMERS").waits_for(&timers));
    for wrong in ["g", "Group:", "User:a", "links"] {
        assert!(parse_abandoned(wrong).unwrap_err().contains(wrong));
    }
}

#[test]
fn dead_letters_are_not_abandoned_with_their_group() {
    let (none, queues) = (BTreeSet::new(), [0..2, 0..1]);
    let dead = of_topic("%DLQ%g", &queues, (&none, &none), |_, _| None).remove(0);
    assert!(abandoning("Group:g,Group:*").waits_for(&dead));
    assert!(!abandoning("deadLetters").waits_for(&dead));
    assert!(!abandoning("Topic:%DLQ%g").waits_for(&dead));
    assert_eq!(dead.summary(), "3 dead letter(s) in %DLQ%g");
}

#[test]
fn a_resize_needs_an_offset_of_each_connected_group() {
    let names = |text: &str| text.split_whitespace().map(str::to_owned).collect();
    let topic = |uncommitted, has_messages| Topic {
        consumers: names("g h"),
        uncommitted: names(uncommitted),
        has_messages,
        ..Topic::default()
    };
    let found = |all: &[&Topic]| Vec::from_iter(without_offsets(all)).join(" ");
    assert_eq!(found(&[&topic("g h", true), &topic("h", false)]), "h");
    assert_eq!(found(&[&topic("g h", false)]), "");
}

#[test]
fn an_unread_message_is_counted_once() {
    let sample = |min| Sample::new(&[min..100, 0..0]);
    let offsets = |offset| [offset, None];
    let mut before = sample(10);
    let first = before.add("idle", &offsets(Some(4)), None, 0);
    assert_eq!((first.count, first.gap), (6, 6));
    assert_eq!(before.add("slow", &offsets(Some(20)), None, 0).count, 0);
    assert_eq!(before.add("paused", &offsets(None), None, 0).count, 0);
    for (group, offset, lost) in [
        ("idle", Some(4), 20),
        // It has already been moved to the new minimum.
        ("slow", Some(30), 10),
        ("paused", None, 20),
        ("new", None, 0),
    ] {
        let loss = sample(30).add(group, &offsets(offset), Some(&before), 0);
        assert_eq!(loss.count, lost, "{group}");
    }
    // A new leader has no sample.
    let again = sample(30).add("idle", &offsets(Some(4)), None, first.gap);
    assert_eq!((again.count, again.gap), (20, 26));
}

#[test]
fn leaders_move_only_if_that_evens_out_the_hosts() {
    let planned = |groups: &[&'static str]| {
        let placement = |hosts: &&'static str| Placement {
            leader: &hosts[..1],
            candidates: hosts.split(' ').collect(),
        };
        plan(&Vec::from_iter(groups.iter().map(placement))).concat()
    };
    assert_eq!(planned(&["a b c", "a b c", "a b c"]), "bca");
    assert_eq!(planned(&["a b", "a b", "b a"]), "aab");
    assert_eq!(planned(&["a", "a b", "b c"]), "abc");
}
