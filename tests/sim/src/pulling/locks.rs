//! Orderly consumers that compete for the lock of one queue.

use raftmq_proto::body::{
    LockBatchRequestBody, LockBatchResponseBody, MessageQueue, from_json, to_json,
};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;

use super::process::Process;
use super::{Site, TOPIC};
use crate::run::Flaw;

/// Each process takes the lock once, so no late request of its own can release it.
pub(super) async fn compete(site: Site) {
    while !site.shared().is_closing {
        let process = Process::start(&site, 0);
        let shares_id = site.shared().scenario.flaw == Some(Flaw::ServicesLocks);
        let claim = LockBatchRequestBody {
            client_id: format!("orderly-{}", if shares_id { 0 } else { process.number }),
            consumer_group: "orderly".to_owned(),
            mq_set: [MessageQueue::new(TOPIC, "sim", 0)].into(),
            ..LockBatchRequestBody::default()
        };
        let of = |code| RemotingCommand::request(code).with_body(to_json(&claim));
        let mut grants = site.range(1, 6);
        while grants > 0 {
            site.sleep_ms(50, 300).await;
            let Some(response) = process.invoke(of(request::LOCK_BATCH_MQ)).await else {
                continue;
            };
            let granted: LockBatchResponseBody =
                from_json(&response.body.into_bytes()).expect("a body");
            let is_granted = !granted.lock_ok_mq_set.is_empty();
            site.shared().ledger.locks(process.number, is_granted);
            grants -= u64::from(is_granted);
        }
        site.shared().ledger.lock_holder = None;
        while process.invoke(of(request::UNLOCK_BATCH_MQ)).await.is_none() {}
    }
}
