//! A producer of transactions. It ends some of them itself, and the others when it is asked.

use parking_lot::Mutex;
use raftmq_proto::body::{HeartbeatData, ProducerData};
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CheckTransactionStateRequestHeader, EndTransactionRequestHeader, Header as _,
    SendMessageRequestHeader,
};
use raftmq_proto::message::record::RecordRef;
use raftmq_proto::message::{id, sys_flag};

use super::process::Process;
use super::{Site, TOPIC};
use crate::os::{self, MS, Nanos};
use crate::replay::{body, message};
use crate::run::Flaw;

const GROUP: &str = "transactions";

/// The checks that brokers have sent. A process runs one seed.
pub static CHECKS: Mutex<Vec<RemotingCommand>> = Mutex::new(Vec::new());

/// What the producer knows about a transaction.
pub struct Transaction {
    pub commits: bool,
    /// Whether its half message was acknowledged.
    pub is_stored: bool,
    /// The outcome is unknown until then, so that a trim may have to relocate the half message.
    known_at: Nanos,
}

pub(super) async fn run(site: Site) {
    let process = Process::start(&site, 0);
    tokio::join!(biased; begin(&process), respond(&process), send_heartbeats(&process));
}

async fn send_heartbeats(process: &Process) {
    let data = HeartbeatData {
        client_id: GROUP.to_owned(),
        producer_data_set: vec![ProducerData {
            group_name: GROUP.to_owned(),
        }],
        ..HeartbeatData::default()
    };
    process.send_heartbeats(&data).await;
}

async fn begin(process: &Process) {
    let site = &process.site;
    while !site.shared().is_closing {
        site.sleep_ms(20, 200).await;
        if process.route().await.queues == 0 {
            continue;
        }
        let delay = if site.percent(50) {
            0
        } else {
            site.range(1, 4_000)
        };
        let transaction = Transaction {
            commits: site.percent(70),
            is_stored: false,
            known_at: os::now() + delay * MS,
        };
        let number = site.shared().ledger.begins(transaction);
        let header = SendMessageRequestHeader {
            producer_group: GROUP.to_owned(),
            topic: TOPIC.to_owned(),
            sys_flag: sys_flag::TRANSACTION_PREPARED_TYPE,
            properties: Some(format!(
                "TRAN_MSG\u{1}true\u{2}PGROUP\u{1}{GROUP}\u{2}UNIQ_KEY\u{1}{number}\u{2}"
            )),
            ..SendMessageRequestHeader::default()
        };
        let send = RemotingCommand::request(request::SEND_MESSAGE).with_header(&header);
        let Some(sent) = process.invoke(send.with_body(body((number, 0), 0))).await else {
            continue;
        };
        site.shared().ledger.transaction(number).is_stored = true;
        let field = |name| sent.ext_fields.get(name).expect("a field of the response");
        let (_, position) = id::parse_offset_message_id(field("msgId")).expect("an ID");
        let place = (
            field("queueOffset").parse().expect("an offset"),
            position as i64,
        );
        for _ in 0..site.range(0, 2) {
            end(process, number, place, false).await;
        }
    }
}

async fn respond(process: &Process) {
    loop {
        process.site.sleep_ms(30, 90).await;
        let checks = std::mem::take(&mut *CHECKS.lock());
        for check in checks {
            let header =
                CheckTransactionStateRequestHeader::decode(&check.ext_fields).expect("a header");
            let half = check.body.into_bytes();
            let half = RecordRef::parse(&half).expect("a half message");
            let number = message(half.body()).expect("a known message").0;
            process.site.shared().ledger.count("transaction-checks", 1);
            let place = (header.tran_state_table_offset, header.commit_log_offset);
            end(process, number, place, true).await;
        }
    }
}

/// Sends the outcome, if it is known by now. `place` is the half message's offset and position.
async fn end(process: &Process, number: u64, place: (i64, i64), is_asked: bool) {
    let (commits, known_at) = {
        let mut shared = process.site.shared();
        let lies = is_asked && shared.scenario.flaw == Some(Flaw::ServicesChecks);
        let transaction = shared.ledger.transaction(number);
        (transaction.commits != lies, transaction.known_at)
    };
    let header = EndTransactionRequestHeader {
        producer_group: GROUP.to_owned(),
        tran_state_table_offset: place.0,
        commit_log_offset: place.1,
        commit_or_rollback: match commits {
            _ if os::now() < known_at => return,
            true => sys_flag::TRANSACTION_COMMIT_TYPE,
            false => sys_flag::TRANSACTION_ROLLBACK_TYPE,
        },
        from_transaction_check: is_asked,
        ..EndTransactionRequestHeader::default()
    };
    let mut end = RemotingCommand::request(request::END_TRANSACTION).with_header(&header);
    end.mark_oneway();
    drop(process.send(process.route().await, end));
}
