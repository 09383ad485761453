//! The two phases of a drill: sending, and reading back.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use futures::StreamExt;
use futures::future::join_all;
use raftmq_client::{Admin, Message, Producer, PullConsumer, SendStatus, Subscription};
use tokio::time::{Instant, sleep, sleep_until};

use super::Plan;
use super::ledger::Ledger;
use crate::command::one_line;

const SECOND: Duration = Duration::from_secs(1);
/// Queues that are read at once.
const READERS: usize = 64;

/// Sends until the time is up, or until Ctrl-C.
pub(super) async fn send(plan: &Plan, producer: &Producer, ledger: &RefCell<Ledger>) {
    let (begun, bodies) = (Instant::now(), ledger.borrow().bodies.clone());
    let end = Cell::new(begun + plan.duration);
    let (acknowledged, failed, failure) = (Cell::new(0), Cell::new(0), Cell::new(String::new()));
    let sender = async |sender: usize| {
        let mut due = begun + plan.interval * sender as u32 / plan.senders as u32;
        for number in 0.. {
            if due >= end.get() {
                break;
            }
            sleep_until(due).await;
            let message = Message::new(&plan.topic, bodies.body(sender, number));
            let started = Instant::now();
            let place = match producer
                .send(message.with_keys(bodies.key(sender, number)))
                .await
            {
                Ok(it) if it.status == SendStatus::SendOk => {
                    Ok((it.message_queue, it.queue_offset))
                }
                // The broker has not promised to keep it.
                Ok(it) => Err(anyhow!("{:?}", it.status)),
                Err(error) => Err(error.into()),
            };
            if let Err(error) = &place {
                failure.set(format!("  {}", one_line(error)));
            }
            if place.is_ok() {
                &acknowledged
            } else {
                &failed
            }
            .update(|count| count + 1);
            let (at_ms, micros) = (begun.elapsed().as_millis(), started.elapsed().as_micros());
            ledger
                .borrow_mut()
                .sent(sender, at_ms as u32, micros as u32, place.ok());
            due = (due + plan.interval).max(Instant::now());
        }
    };
    let progress = async {
        for second in 1.. {
            sleep_until(begun + SECOND * second).await;
            let (acknowledged, failed) = (acknowledged.take(), failed.take());
            eprintln!(
                "{second:5} s {acknowledged:7} acknowledged {failed:5} failed{}",
                failure.take()
            );
        }
    };
    let interrupt = async {
        if tokio::signal::ctrl_c().await.is_ok() {
            end.set(begun);
        }
    };
    tokio::select! {
        _ = join_all((0..plan.senders).map(&sender)) => {}
        _ = futures::future::join(progress, interrupt) => {}
    }
}

/// Reads until nothing is missing, nothing has arrived for `plan.wait`, or until Ctrl-C. A broker
/// that has just become the master may show its last messages late.
pub(super) async fn read_back(plan: &Plan, consumer: &PullConsumer, ledger: &RefCell<Ledger>) {
    let count = Cell::new(0);
    let follow = async |index: usize| {
        let failure = read_queue(consumer, ledger, index, &count).await.err();
        ledger.borrow_mut().queues[index].failure = failure.as_ref().map(one_line);
    };
    let read = async {
        loop {
            let queues = futures::stream::iter(0..ledger.borrow().queues.len());
            queues.for_each_concurrent(READERS, &follow).await;
            if ledger.borrow().is_complete() {
                break;
            }
            sleep(SECOND).await;
        }
    };
    let progress = async {
        let (mut seen, mut idle) = (0, Duration::ZERO);
        while idle < plan.wait {
            sleep(SECOND).await;
            idle = if count.get() > seen {
                Duration::ZERO
            } else {
                idle + SECOND
            };
            seen = count.get();
            let left = (plan.wait - idle).as_secs();
            eprintln!("read back {seen} messages; waiting up to {left} s for more");
        }
    };
    tokio::select! {
        () = read => {}
        () = progress => {}
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
}

async fn read_queue(
    consumer: &PullConsumer,
    ledger: &RefCell<Ledger>,
    index: usize,
    count: &Cell<usize>,
) -> Result<()> {
    let name = ledger.borrow().queues[index].name.clone();
    // A message that a slave lacks is not lost.
    let route = Admin::within(consumer.instance().clone())
        .topic_route(&name.topic)
        .await?;
    let mut groups = route.broker_datas.iter();
    ensure!(
        groups.any(|it| it.broker_name == name.broker_name && it.broker_addrs.contains_key(&0)),
        "the topic's route has no master of this broker group"
    );
    let all = Subscription::tags(&name.topic, "*");
    loop {
        let offset = ledger.borrow().queues[index].next;
        let pulled = consumer.pull(&name, &all, offset, 32).await?;
        let mut ledger = ledger.borrow_mut();
        for message in &pulled.messages {
            let is_own = message.body.starts_with(ledger.bodies.run.as_bytes());
            count.update(|count| count + usize::from(is_own));
            ledger.read(index, &message.body);
        }
        let queue = &mut ledger.queues[index];
        (queue.next, queue.min_offset) = (offset.max(pulled.next_offset), pulled.min_offset);
        if queue.next >= pulled.max_offset {
            return Ok(());
        }
        ensure!(queue.next > offset, "offset {offset} cannot be read");
        queue.failure = Some("it was not read to its end in time".to_owned());
    }
}
