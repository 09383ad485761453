//! The memory budget that connections share.

use std::time::Duration;

use raftmq_proto::code::response;
use raftmq_proto::frame::RemotingCommand;
use raftmq_remoting::{Budget, ServerOptions};
use tokio::io::AsyncWriteExt;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::common::*;

const MIB: usize = 1 << 20;

fn limited(bytes: usize) -> (ServerOptions, &'static Budget) {
    let budget = &*Box::leak(Box::new(Budget::new(bytes)));
    (
        ServerOptions {
            budget,
            ..options()
        },
        budget,
    )
}

fn used(budget: &Budget) -> usize {
    budget.usage().iter().map(|(_, used, _)| used).sum()
}

async fn echo(client: &mut Raw, bytes: usize) {
    let request = request(ECHO, 0, vec![7; bytes]).encode();
    timeout(SOON, client.send(&request)).await.unwrap();
    assert_eq!(client.receive().await.unwrap().body.len(), bytes);
}

#[tokio::test]
async fn stalled_and_trickling_frames_yield_to_healthy_clients() {
    for trickle in [&b""[..], b"x"] {
        let (options, budget) = limited(12 * MIB);
        let (server, _) = serve(options);
        let part = request(ECHO, 0, vec![0; MIB]).encode().slice(..MIB / 32);
        let mut stalled = JoinSet::new();
        // So many that a client queued behind all of them would time out.
        for _ in 0..100 {
            let mut client = Raw::connect(server.local_addr()).await;
            client.send(&part).await;
            stalled.spawn(async move {
                while client.stream.write_all(trickle).await.is_ok() {
                    sleep(Duration::from_millis(50)).await;
                }
            });
        }
        eventually("an eviction", || budget.evictions() > 0).await;
        let mut healthy = Raw::connect(server.local_addr()).await;
        for bytes in [10, 20_000, MIB] {
            echo(&mut healthy, bytes).await;
            assert!(budget.usage().iter().all(|(_, used, limit)| used <= limit));
        }
        drop(stalled);
        eventually("all memory is returned", || used(budget) == 0).await;
    }
}

#[tokio::test]
async fn an_uncontended_frame_may_pause_until_the_read_deadline() {
    let (mut options, budget) = limited(12 * MIB);
    let deadline = Duration::from_secs(1);
    options.read_stall = deadline;
    let (server, _) = serve(options);
    let mut client = Raw::connect(server.local_addr()).await;
    let (frame, started) = (
        request(ECHO, 0, vec![0; MIB]).encode(),
        std::time::Instant::now(),
    );
    client.send(&frame[..MIB / 2]).await;
    client.expect_closed().await;
    assert!(started.elapsed() >= deadline);
    eventually("counted", || (used(budget), budget.evictions()) == (0, 1)).await;
}

#[tokio::test]
async fn requests_far_beyond_the_budget_all_complete() {
    let (options, budget) = limited(3 * MIB);
    let (server, handler) = serve(options);
    let mut clients = JoinSet::new();
    for _ in 0..20 {
        let mut client = Raw::connect(server.local_addr()).await;
        let sizes = [10, 60_000, 5_000, 2 * MIB, 300_000];
        let frames = sizes
            .map(|size| request(KEEP, 0, vec![0; size]).encode())
            .concat();
        clients.spawn(async move {
            client.send(&frames).await;
            for _ in sizes {
                assert_eq!(client.receive().await.unwrap().code, response::SUCCESS);
            }
        });
    }
    let mut answered = 0;
    while answered < 100 {
        eventually("progress", || !handler.kept.lock().is_empty()).await;
        let kept = std::mem::take(&mut *handler.kept.lock());
        let bytes: usize = kept.iter().map(|(request, _)| request.body.len()).sum();
        assert!(bytes <= 3 * MIB, "{bytes} bytes in flight");
        answered += kept.len();
        for (_, responder) in kept {
            responder.reply(RemotingCommand::success());
        }
    }
    clients.join_all().await;
    eventually("all memory is returned", || used(budget) == 0).await;
}

#[tokio::test]
async fn unread_responses_are_bounded_and_their_readers_evicted() {
    let (options, budget) = limited(120 * MIB);
    let (server, handler) = serve(options);
    let mut clients = Vec::new();
    for count in 1..=4 {
        let mut client = Raw::connect(server.local_addr()).await;
        client.send_all(&[request(HOLD, 0, "")]).await;
        eventually("held", || handler.kept.lock().len() == count).await;
        clients.push(client);
    }
    assert_eq!(used(budget), 0, "long polls must not block requests");
    let large = RemotingCommand::success().with_body(vec![0; 15 * MIB]);
    for (nth, (_, responder)) in handler.kept.lock().drain(..).enumerate() {
        match nth {
            3 => responder.reply_mapped(large.clone()),
            _ => responder.reply(large.clone()),
        }
    }
    assert_eq!((used(budget) / MIB, budget.rejections()), (30, 1));
    assert_eq!(
        clients[2].receive().await.unwrap().code,
        response::SYSTEM_BUSY
    );
    echo(&mut clients[2], 20_000).await;
    eventually("an eviction", || used(budget) < 16 * MIB).await;
    echo(&mut clients[2], 15 * MIB).await;
}
