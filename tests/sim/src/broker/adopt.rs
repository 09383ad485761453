//! The operator of an adoption, and a producer and a consumer at each member.

use std::time::Duration;

use raftmq_broker::adoption_stage;
use raftmq_link::adoption::{Change, Stage, pull_request};
use raftmq_proto::body::TopicConfig;
use raftmq_proto::code::{request, response};
use raftmq_proto::command::{Op, PutTopic, Step, Write};
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::message::{name, record};
use raftmq_proto::table::{self, FEATURE_LEVEL_NEWEST};
use raftmq_raft::{Group, Leadership, Submission};
use tokio::time::sleep;

use super::Broker;
use crate::adopted::{SOURCE, TIMERS};
use crate::history::{LINKED, place};
use crate::replay::{body, message};

const PAUSE: Duration = Duration::from_millis(20);
/// Sends before the operator asks for the cut, and after it.
const SENDS: u64 = 25;

pub(super) async fn run(broker: Broker, group: Group) {
    let operator = async {
        while let Some(leadership) = Leadership::next(&group).await {
            leadership
                .during(operate(&broker, &group, leadership.term()))
                .await;
        }
    };
    tokio::select! {
        biased;
        () = operator => {}
        () = use_queue(&broker, &group) => {}
    }
}

async fn operate(broker: &Broker, group: &Group, term: u64) {
    loop {
        sleep(PAUSE).await;
        let next = match adoption_stage(&group.store().state) {
            None if group.raise_feature_level().await == FEATURE_LEVEL_NEWEST => {
                // A deployed leader stores this mark together with its system topics.
                let config_json = TopicConfig::new(name::TRANS_HALF_TOPIC, 1, 6).to_json();
                let mark = Op::set_kv("lifecycle", "adoptionStage", Some(br#""waiting""#.to_vec()));
                let writes = vec![Write::put(table::GROUP, table::LOG_ID, "1")];
                let ops = vec![
                    Op::Step(Step { records: 0, writes }),
                    mark,
                    Op::PutTopic(PutTopic { config_json }),
                ];
                drop(
                    group
                        .propose(Submission::OpsInTerm(term, ops), Duration::MAX)
                        .await,
                );
                continue;
            }
            Some(Stage::Waiting) => Stage::Shadow,
            Some(Stage::Shadow) => Stage::Relaying,
            Some(Stage::Relaying) if SOURCE.lock().sends.0 > SENDS => Stage::Draining,
            // A loss of entries begins a history, which the operator has to confirm.
            Some(stage) => stage,
            None => continue,
        };
        let sources = ["127.0.0.1:1".to_owned()].into();
        let change = Change {
            stage: Some(next),
            sources,
            // The simulation trims whatever it likes.
            abandoned: ["expired".to_owned()].into(),
            ..Change::default()
        };
        let body = serde_json::to_vec(&change).expect("plain data");
        broker
            .invoke(RemotingCommand::request(request::RAFT_ADOPT).with_body(body))
            .await;
    }
}

/// These clients stay with a member for as long as it takes itself for the leader.
async fn use_queue(broker: &Broker, group: &Group) {
    let (topic, mut next) = (place(LINKED).0, 0);
    loop {
        sleep(PAUSE).await;
        let stage = adoption_stage(&group.store().state);
        let (all, late) = SOURCE.lock().sends;
        if !group.serves() || stage < Some(Stage::Relaying) || late > SENDS {
            continue;
        }
        SOURCE.lock().sends = (all + 1, late + u64::from(stage == Some(Stage::Draining)));
        let mut send =
            RemotingCommand::request(request::SEND_MESSAGE).with_body(body((TIMERS + all, 0), 0));
        for field in ["topic", "producerGroup", "defaultTopic"] {
            send.ext_fields.insert(field, topic);
        }
        for field in [
            "queueId",
            "sysFlag",
            "flag",
            "bornTimestamp",
            "defaultTopicQueueNums",
        ] {
            send.ext_fields.insert(field, "0");
        }
        let (sent, pulled) = tokio::join!(
            broker.invoke(send),
            broker.invoke(pull_request(topic, 0, next, "*"))
        );
        let told = &mut SOURCE.lock().told;
        if let Some(sent) = sent.filter(|it| it.code == response::SUCCESS) {
            let offset = sent
                .ext_fields
                .get("queueOffset")
                .and_then(|it| it.parse().ok());
            told.push((offset.expect("an offset"), TIMERS + all));
        }
        for record in
            record::records(&pulled.map(|it| it.body.to_bytes()).unwrap_or_default()).flatten()
        {
            told.push((
                record.queue_offset(),
                message(record.body()).expect("a known body").0,
            ));
            next = record.queue_offset() + 1;
        }
    }
}
