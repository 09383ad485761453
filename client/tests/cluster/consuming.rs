//! Push consumers: sharing queues, progress, failovers.

use std::collections::BTreeSet;
use std::fmt::{Debug, Write as _};
use std::future::{Future as _, poll_fn};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use raftmq_client::{
    ConsumeFrom, ConsumeStatus, Error, Message, MessageExt, MessageListener, MessageModel,
    MessageQueue, Producer, ProducerOptions, PushConsumer, PushConsumerOptions, Subscription,
};

use raftmq_proto::code::request;
use tokio::sync::Semaphore;
use tracing::field::Field;
use tracing::{Event, Level, Metadata, Subscriber, span};

use crate::eventually;
use crate::fake::{Cluster, GROUP, Mood};

type Seen = Arc<Mutex<Vec<MessageExt>>>;

fn options(group: &str) -> PushConsumerOptions {
    PushConsumerOptions {
        subscriptions: vec![Subscription::tags("T", "*")],
        from: ConsumeFrom::FirstOffset,
        hold: Duration::from_millis(500),
        ..PushConsumerOptions::new(group)
    }
}

async fn consumer(cluster: &Cluster, options: PushConsumerOptions) -> (PushConsumer, Seen) {
    let seen: Seen = Arc::default();
    let copy = Arc::clone(&seen);
    let listener = move |messages: Vec<MessageExt>| {
        copy.lock().unwrap().extend(messages);
        std::future::ready(ConsumeStatus::Success)
    };
    (
        PushConsumer::start(&cluster.name_server(), options, listener)
            .await
            .unwrap(),
        seen,
    )
}

fn bodies(seen: &Seen) -> BTreeSet<String> {
    let seen = seen.lock().unwrap();
    seen.iter()
        .map(|message| String::from_utf8_lossy(&message.body).into_owned())
        .collect()
}

async fn send(cluster: &Cluster, prefix: &str, count: usize) {
    let producer =
        Producer::start(&cluster.name_server(), ProducerOptions::new("producers")).unwrap();
    for number in 0..count {
        producer
            .send(Message::new("T", format!("{prefix}{number}")))
            .await
            .unwrap();
    }
    producer.shutdown().await;
}

#[tokio::test]
async fn everything_is_consumed_in_order_and_progress_is_saved() {
    let cluster = Cluster::start(3, "T");
    send(&cluster, "a", 200).await;
    let (consumer, seen) = consumer(&cluster, options("g")).await;
    eventually("200 messages", || seen.lock().unwrap().len() >= 200).await;
    assert_eq!(bodies(&seen).len(), 200);
    for queue_id in 0..4 {
        let offsets: Vec<i64> = seen
            .lock()
            .unwrap()
            .iter()
            .filter(|message| message.queue_id == queue_id)
            .map(|message| message.queue_offset)
            .collect();
        assert!(offsets.is_sorted() && offsets.len() == 50, "{offsets:?}");
    }
    // Messages that arrive end a held pull.
    send(&cluster, "b", 4).await;
    eventually("4 more", || seen.lock().unwrap().len() >= 204).await;
    let instance = consumer.instance().clone();
    consumer.shutdown().await;
    instance.shutdown().await;
    let saved = cluster.saved("g", "T");
    assert_eq!(
        saved.values().copied().collect::<Vec<_>>(),
        [51, 51, 51, 51]
    );
}

#[tokio::test]
async fn the_last_subscription_to_a_topic_counts() {
    let cluster = Cluster::start(1, "T");
    let producer = Producer::start(&cluster.name_server(), ProducerOptions::new("p")).unwrap();
    for tag in ["first", "last"] {
        for _ in 0..4 {
            producer
                .send(Message::new("T", tag).with_tag(tag))
                .await
                .unwrap();
        }
    }
    let subscribed_twice = PushConsumerOptions {
        subscriptions: ["first", "last"]
            .map(|tag| Subscription::tags("T", tag))
            .into(),
        ..options("g")
    };
    let (consumer, seen) = consumer(&cluster, subscribed_twice).await;
    eventually("4 messages", || seen.lock().unwrap().len() == 4).await;
    assert_eq!(bodies(&seen), BTreeSet::from(["last".to_owned()]));
    consumer.shutdown().await;
}

#[tokio::test]
async fn a_new_member_goes_on_where_the_group_was() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 8).await;
    let (first, seen) = consumer(&cluster, options("g")).await;
    eventually("8 messages", || seen.lock().unwrap().len() >= 8).await;
    let instance = first.instance().clone();
    first.shutdown().await;
    instance.shutdown().await;
    send(&cluster, "b", 8).await;
    let (_second, seen) = consumer(&cluster, options("g")).await;
    eventually("8 new messages", || seen.lock().unwrap().len() >= 8).await;
    assert!(bodies(&seen).iter().all(|body| body.starts_with('b')));
}

#[tokio::test]
async fn members_share_the_queues_and_take_over_from_each_other() {
    let cluster = Cluster::start(2, "T");
    let (first, seen_first) = consumer(&cluster, options("g")).await;
    eventually("all queues", || first.assigned().len() == 4).await;
    let (second, seen_second) = consumer(&cluster, options("g")).await;
    eventually("half the queues", || {
        first.assigned().len() == 2 && second.assigned().len() == 2
    })
    .await;
    let all: BTreeSet<MessageQueue> = first
        .assigned()
        .into_iter()
        .chain(second.assigned())
        .collect();
    assert_eq!(all.len(), 4);
    send(&cluster, "a", 40).await;
    eventually("40 messages", || {
        let (first, second) = (bodies(&seen_first), bodies(&seen_second));
        first.union(&second).count() == 40
    })
    .await;
    assert!(!bodies(&seen_first).is_empty() && !bodies(&seen_second).is_empty());

    let instance = second.instance().clone();
    second.shutdown().await;
    instance.shutdown().await;
    eventually("all queues again", || first.assigned().len() == 4).await;
    send(&cluster, "b", 8).await;
    eventually("8 more", || {
        bodies(&seen_first)
            .iter()
            .filter(|body| body.starts_with('b'))
            .count()
            == 8
    })
    .await;
    assert!(seen_second.lock().unwrap().len() + seen_first.lock().unwrap().len() >= 48);
}

#[tokio::test]
async fn a_queue_that_comes_back_during_a_slow_batch_is_read_on_after_it() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 4).await;
    let (calls, gate) = (Arc::new(AtomicUsize::new(0)), Arc::new(Semaphore::new(0)));
    let (counter, opened) = (Arc::clone(&calls), Arc::clone(&gate));
    let listener = move |_: Vec<MessageExt>| {
        counter.fetch_add(1, Ordering::SeqCst);
        let opened = Arc::clone(&opened);
        async move {
            drop(opened.acquire().await);
            ConsumeStatus::Success
        }
    };
    let often_saved = PushConsumerOptions {
        save_every: Duration::from_millis(50),
        ..options("g")
    };
    let slow = PushConsumer::start(&cluster.name_server(), often_saved, listener)
        .await
        .unwrap();
    eventually("a batch of each queue", || {
        calls.load(Ordering::SeqCst) == 4
    })
    .await;

    let (other, _seen) = consumer(&cluster, options("g")).await;
    eventually("two queues given up", || slow.assigned().len() == 2).await;
    let instance = other.instance().clone();
    other.shutdown().await;
    instance.shutdown().await;
    // The request after the next one shows that a rebalance without the other member is over.
    let asked = || cluster.asked(request::GET_CONSUMER_LIST_BY_GROUP, 0);
    let before = asked();
    eventually("a rebalance", || asked() >= before + 2).await;
    assert_eq!(slow.assigned().len(), 2);

    gate.add_permits(100);
    eventually("all queues again", || slow.assigned().len() == 4).await;
    send(&cluster, "b", 4).await;
    eventually("progress in every queue", || {
        cluster.saved("g", "T").values().sum::<i64>() == 8
    })
    .await;
}

#[tokio::test]
async fn a_member_gets_queues_though_one_group_does_not_serve() {
    let cluster = Cluster::start(2, "T");
    cluster.add_group_before(1);
    cluster.set_mood(1, Mood::Refuses(1));
    send(&cluster, "a", 1).await;
    let (_consumer, seen) = consumer(&cluster, options("g")).await;
    eventually("the message", || bodies(&seen).len() == 1).await;
}

#[tokio::test]
async fn broadcasting_members_each_get_everything() {
    let cluster = Cluster::start(1, "T");
    let options = || PushConsumerOptions {
        model: MessageModel::Broadcasting,
        ..options("g")
    };
    let (_first, seen_first) = consumer(&cluster, options()).await;
    let (_second, seen_second) = consumer(&cluster, options()).await;
    send(&cluster, "a", 12).await;
    eventually("12 messages each", || {
        bodies(&seen_first).len() == 12 && bodies(&seen_second).len() == 12
    })
    .await;
    assert!(cluster.saved("g", "T").is_empty());
}

#[tokio::test]
async fn a_batch_comes_again_until_it_is_consumed() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 4).await;
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let options = PushConsumerOptions {
        retry_after: Duration::from_millis(20),
        ..options("g")
    };
    let consumer = PushConsumer::start(&cluster.name_server(), options, move |_messages| {
        let call = counter.fetch_add(1, Ordering::SeqCst);
        std::future::ready(match call {
            0..8 => ConsumeStatus::ReconsumeLater,
            _ => ConsumeStatus::Success,
        })
    })
    .await
    .unwrap();
    eventually("4 messages after 8 failures", || {
        calls.load(Ordering::SeqCst) == 12
    })
    .await;
    consumer.shutdown().await;
    assert_eq!(cluster.saved("g", "T").values().sum::<i64>(), 4);
}

#[tokio::test]
async fn a_failure_inside_a_pull_repeats_only_its_own_batch() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 40).await;
    let seen: Seen = Arc::default();
    let copy = Arc::clone(&seen);
    let options = PushConsumerOptions {
        retry_after: Duration::from_millis(1),
        consume_batch: 3,
        ..options("g")
    };
    let listener = move |messages: Vec<MessageExt>| {
        let mut seen = copy.lock().unwrap();
        let is_new = |message: &MessageExt| seen.iter().all(|old| old.msg_id != message.msg_id);
        let fails = messages[0].queue_offset == 3 && is_new(&messages[0]);
        seen.extend(messages);
        std::future::ready(match fails {
            true => ConsumeStatus::ReconsumeLater,
            false => ConsumeStatus::Success,
        })
    };
    let _consumer = PushConsumer::start(&cluster.name_server(), options, listener)
        .await
        .unwrap();
    eventually("4 queues of 13 deliveries", || {
        seen.lock().unwrap().len() == 52
    })
    .await;
    for queue in 0..4 {
        let seen = seen.lock().unwrap();
        let of_queue = seen.iter().filter(|message| message.queue_id == queue);
        let offsets: Vec<i64> = of_queue.map(|message| message.queue_offset).collect();
        assert_eq!(offsets, [0, 1, 2, 3, 4, 5, 3, 4, 5, 6, 7, 8, 9]);
    }
}

#[tokio::test]
async fn a_batch_at_which_the_listener_panics_comes_again() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 8).await;
    let seen: Seen = Arc::default();
    let (copy, calls) = (Arc::clone(&seen), AtomicUsize::new(0));
    let options = PushConsumerOptions {
        retry_after: Duration::from_millis(20),
        ..options("g")
    };
    let listener = move |messages: Vec<MessageExt>| {
        assert!(calls.fetch_add(1, Ordering::SeqCst) > 0, "the first call");
        copy.lock().unwrap().extend(messages);
        std::future::ready(ConsumeStatus::Success)
    };
    let _consumer = PushConsumer::start(&cluster.name_server(), options, listener)
        .await
        .unwrap();
    eventually("8 messages", || bodies(&seen).len() == 8).await;
}

#[tokio::test]
async fn a_new_group_may_begin_at_the_end() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 8).await;
    let options = PushConsumerOptions {
        from: ConsumeFrom::LastOffset,
        ..options("g")
    };
    let (consumer, seen) = consumer(&cluster, options).await;
    eventually("all queues", || consumer.assigned().len() == 4).await;
    eventually("the members' offsets", || {
        consumer
            .assigned()
            .iter()
            .all(|queue| queue.broker_name == GROUP)
    })
    .await;
    // A member determines where a queue begins before its first pull.
    eventually("pulls", || cluster.asked(request::PULL_MESSAGE, 0) >= 4).await;
    send(&cluster, "b", 4).await;
    eventually("4 messages", || seen.lock().unwrap().len() == 4).await;
    assert!(bodies(&seen).iter().all(|body| body.starts_with('b')));
}

#[tokio::test]
async fn consumption_survives_the_death_of_the_leader() {
    let mut cluster = Cluster::start(3, "T");
    let (consumer, seen) = consumer(&cluster, options("g")).await;
    send(&cluster, "a", 8).await;
    eventually("8 messages", || seen.lock().unwrap().len() == 8).await;
    cluster.set_mood(1, Mood::Refuses(14));
    cluster.set_mood(2, Mood::Refuses(14));
    cluster.kill(0).await;
    tokio::time::sleep(Duration::from_millis(300)).await;
    cluster.set_mood(2, Mood::Serves);
    cluster.register(2);
    send(&cluster, "b", 8).await;
    eventually("8 more messages", || bodies(&seen).len() == 16).await;
    // The new leader knows the member without waiting for the next regular heartbeat.
    eventually("a heartbeat", || cluster.member_count() > 0).await;
    assert_eq!(consumer.assigned().len(), 4);
}

#[tokio::test]
async fn a_group_runs_once_in_an_instance() {
    let cluster = Cluster::start(1, "T");
    let (first, _seen) = consumer(&cluster, options("g")).await;
    let listener = |_: Vec<MessageExt>| std::future::ready(ConsumeStatus::Success);
    let instance = first.instance().clone();
    let again = PushConsumer::within(instance.clone(), options("g"), listener).await;
    assert!(again.is_err());
    // This start is cancelled while it waits for an answer.
    let mut cancelled = Box::pin(PushConsumer::within(
        instance.clone(),
        options("h"),
        listener,
    ));
    let first = poll_fn(|context| Poll::Ready(cancelled.as_mut().poll(context))).await;
    assert!(first.is_pending());
    drop(cancelled);
    let again = PushConsumer::within(instance.clone(), options("h"), listener).await;
    assert!(again.is_ok());
    let none = PushConsumerOptions::new("i");
    assert!(
        PushConsumer::within(instance, none, listener)
            .await
            .is_err()
    );
}

#[tokio::test]
async fn a_consumer_that_follows_another_one_in_its_client_stays_registered() {
    let cluster = Cluster::start(3, "T");
    let (first, _seen) = consumer(&cluster, options("g")).await;
    assert_eq!(cluster.registrations("g"), 3);
    // While the first one still waits for answers, the group is free for the second one.
    cluster.silence_goodbyes();
    let instance = first.instance().clone();
    let leaving = tokio::spawn(first.shutdown());
    let goodbyes = || (0..3).map(|index| cluster.asked(request::UNREGISTER_CLIENT, index));
    eventually("a goodbye", || goodbyes().sum::<usize>() > 0).await;
    let listener = |_: Vec<MessageExt>| std::future::ready(ConsumeStatus::Success);
    let second = PushConsumer::within(instance.clone(), options("g"), listener);
    let _second = second.await.unwrap();
    leaving.await.unwrap();
    assert_eq!(cluster.registrations("g"), 3);
    let again = PushConsumer::within(instance, options("g"), listener).await;
    assert!(again.is_err(), "the second one still runs");
}

/// A listener whose calls are counted, and each wait for a permit.
fn gated(calls: &Arc<AtomicUsize>, gate: &Arc<Semaphore>) -> impl MessageListener {
    let (calls, gate) = (Arc::clone(calls), Arc::clone(gate));
    move |_: Vec<MessageExt>| {
        calls.fetch_add(1, Ordering::SeqCst);
        let gate = Arc::clone(&gate);
        async move {
            drop(gate.acquire().await);
            ConsumeStatus::Success
        }
    }
}

#[tokio::test]
async fn a_dropped_consumer_leaves_its_group_once_its_listener_is_done() {
    let cluster = Cluster::start(2, "T");
    send(&cluster, "a", 1).await;
    let (calls, gate) = (Arc::default(), Arc::new(Semaphore::new(0)));
    let listener = gated(&calls, &gate);
    let consumer = PushConsumer::start(&cluster.name_server(), options("g"), listener)
        .await
        .unwrap();
    eventually("the message", || calls.load(Ordering::SeqCst) == 1).await;
    // The client goes on, so that no closed connection tells the brokers.
    let instance = consumer.instance().clone();
    drop(consumer);
    assert_eq!(cluster.registrations("g"), 2);
    gate.add_permits(1);
    eventually("the goodbye", || cluster.registrations("g") == 0).await;
    instance.shutdown().await;
}

#[tokio::test]
async fn what_came_since_a_new_group_began_at_the_end_goes_to_its_next_member() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 4).await;
    let at_the_end = || PushConsumerOptions {
        from: ConsumeFrom::LastOffset,
        save_every: Duration::from_secs(3600),
        ..options("g")
    };
    let (calls, gate) = (Arc::default(), Arc::new(Semaphore::new(0)));
    let listener = gated(&calls, &gate);
    let first = PushConsumer::start(&cluster.name_server(), at_the_end(), listener)
        .await
        .unwrap();
    eventually("pulls", || cluster.asked(request::PULL_MESSAGE, 0) >= 4).await;
    send(&cluster, "b", 4).await;
    eventually("4 batches", || calls.load(Ordering::SeqCst) == 4).await;
    // The first member is not done with any of them when the second one gets half the queues.
    let (_second, seen) = consumer(&cluster, at_the_end()).await;
    eventually("half the messages", || bodies(&seen).len() == 2).await;
    drop(first);
}

#[tokio::test]
async fn a_message_that_was_given_back_has_its_own_topic() {
    let cluster = Cluster::start(1, "T");
    cluster.add_topic("%RETRY%g");
    let producer = Producer::start(&cluster.name_server(), ProducerOptions::new("p")).unwrap();
    let given_back = Message::new("%RETRY%g", "a").with_property("RETRY_TOPIC", "T");
    producer.send(given_back).await.unwrap();
    let (_consumer, seen) = consumer(&cluster, options("g")).await;
    eventually("the message", || seen.lock().unwrap().len() == 1).await;
    assert_eq!(seen.lock().unwrap()[0].topic, "T");
}

#[tokio::test]
async fn a_silent_broker_holds_up_the_saves_of_no_other_queue() {
    let cluster = Cluster::start(1, "T");
    send(&cluster, "a", 4).await;
    let (calls, gate) = (Arc::default(), Arc::new(Semaphore::new(0)));
    let often_saved = PushConsumerOptions {
        save_every: Duration::from_millis(500),
        ..options("g")
    };
    let listener = gated(&calls, &gate);
    let _consumer = PushConsumer::start(&cluster.name_server(), often_saved, listener)
        .await
        .unwrap();
    eventually("4 batches", || calls.load(Ordering::SeqCst) == 4).await;
    eventually("first offsets", || cluster.saved("g", "T").len() == 4).await;
    cluster.set_mood(0, Mood::Hangs);
    gate.add_permits(4);
    // One after the other, each would have its whole time, 5 s, before the next one.
    eventually("all saves", || cluster.unanswered_saves() == 4).await;
}

#[tokio::test]
async fn a_broadcasting_member_reads_on_when_a_broker_group_comes_back() {
    let cluster = Cluster::start(2, "T");
    cluster.add_group_before(1);
    send(&cluster, "a", 4).await;
    let broadcasting = PushConsumerOptions {
        model: MessageModel::Broadcasting,
        ..options("g")
    };
    let (consumer, seen) = consumer(&cluster, broadcasting).await;
    let count = |prefix: &str| {
        let seen = seen.lock().unwrap();
        let bodies = seen.iter().map(|message| &message.body);
        bodies
            .filter(|body| body.starts_with(prefix.as_bytes()))
            .count()
    };
    // Both groups have the same messages here.
    eventually("8 messages", || count("a") == 8).await;
    // While a broker fails, the consumer watches the route.
    cluster.set_mood(0, Mood::Closes);
    cluster.remove_other_group();
    eventually("one group", || consumer.assigned().len() == 4).await;
    cluster.add_group_before(1);
    eventually("both groups", || consumer.assigned().len() == 8).await;
    cluster.set_mood(0, Mood::Serves);
    send(&cluster, "b", 4).await;
    eventually("8 new messages", || count("b") == 8).await;
    assert_eq!(count("a"), 8, "none came again");
}

#[tokio::test]
async fn no_consumer_starts_in_a_client_that_is_shut_down() {
    let cluster = Cluster::start(1, "T");
    let (first, _seen) = consumer(&cluster, options("g")).await;
    let instance = first.instance().clone();
    first.shutdown().await;
    instance.shutdown().await;
    let listener = |_: Vec<MessageExt>| std::future::ready(ConsumeStatus::Success);
    let second = PushConsumer::within(instance, options("g"), listener).await;
    assert!(matches!(second, Err(Error::Closed)));
}

#[tokio::test]
async fn a_pull_may_be_held_for_ever() {
    let cluster = Cluster::start(1, "T");
    let held = PushConsumerOptions {
        hold: Duration::MAX,
        ..options("g")
    };
    let (_consumer, seen) = consumer(&cluster, held).await;
    send(&cluster, "a", 1).await;
    eventually("the message", || bodies(&seen).len() == 1).await;
}

/// Keeps the warnings that are logged.
#[derive(Clone, Default)]
struct Warnings(Arc<Mutex<Vec<String>>>);

impl Warnings {
    fn about(&self, text: &str) -> usize {
        let warnings = self.0.lock().unwrap();
        warnings.iter().filter(|line| line.contains(text)).count()
    }
}

impl Subscriber for Warnings {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        *metadata.level() == Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            write!(line, "{field}={value:?} ").unwrap();
        });
        self.0.lock().unwrap().push(line);
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }
    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[tokio::test]
async fn a_refused_filter_is_logged_as_one_warning() {
    let warnings = Warnings::default();
    // Applies to this thread only, which runs all tasks of this test.
    let _logging = tracing::subscriber::set_default(warnings.clone());
    let cluster = Cluster::start(1, "T");
    let (_consumer, _seen) = consumer(&cluster, options("g")).await;
    // A reader whose request for its first offset is rejected never pulls.
    let pulls = || cluster.asked(request::PULL_MESSAGE, 0);
    eventually("a pull of each queue", || pulls() >= 4).await;
    cluster.set_mood(0, Mood::Refuses(23));
    eventually("a warning", || warnings.about("CODE: 23") > 0).await;
    let before = pulls();
    eventually("more pulls", || pulls() >= before + 8).await;
    assert_eq!(warnings.about("CODE: 23"), 1, "{:?}", warnings.0);
}

#[tokio::test]
async fn a_silent_follower_does_not_delay_the_start() {
    let cluster = Cluster::start(2, "T");
    cluster.set_mood(1, Mood::Hangs);
    // Shorter than the timeout of the follower's heartbeat.
    let within = Duration::from_millis(2900);
    let started = tokio::time::timeout(within, consumer(&cluster, options("g"))).await;
    assert!(started.is_ok());
    assert!(cluster.asked(request::HEART_BEAT, 0) > 0);
}
