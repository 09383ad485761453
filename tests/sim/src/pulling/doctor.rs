//! Asks for the diagnosis of the consumer groups again and again.

use raftmq_proto::body::from_json;
use raftmq_proto::code::request;
use raftmq_proto::diagnosis::Report;
use raftmq_proto::frame::RemotingCommand;

use super::ledger::Reader;
use super::process::Process;
use super::{CONSUMERS, QUEUES_MAX, Site};
use crate::invariants::true_diagnosis;

pub(super) async fn run(site: Site) {
    let process = Process::start(&site, 0);
    let reader = |queue| Reader { consumer: 0, queue };
    loop {
        site.sleep_ms(200, 600).await;
        let before = Vec::from_iter((0..QUEUES_MAX).map(|queue| {
            let ledger = &site.shared().ledger;
            ledger.accounts.get(&reader(queue))?.committed
        }));
        let request = RemotingCommand::request(request::RAFT_DIAGNOSE_ALL);
        let Some(response) = process.invoke(request).await else {
            continue;
        };
        let report: Report = from_json(&response.body.into_bytes()).expect("a report");
        let ledger = &mut site.shared().ledger;
        let was_reset = ledger.accounts.values().any(|it| !it.resets.is_empty());
        let was_moved = was_reset || ledger.was_deleted || ledger.has_forked || ledger.is_cut;
        for found in &report.findings {
            let confirms = found.value("consumer_group") == CONSUMERS[0].group() && !was_moved;
            let queue = found.value("queue").parse::<usize>().ok();
            let committed = queue.filter(|_| confirms).and_then(|it| before[it]);
            let outcome = true_diagnosis::check(found, committed);
            ledger.violation = ledger.violation.take().or(outcome.err());
            ledger.count(
                "diagnosed-stalls",
                usize::from(found.id.starts_with("queue_")),
            );
        }
    }
}
