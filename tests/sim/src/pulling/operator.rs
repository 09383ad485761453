//! The producer of the consumers' topic, and the operator who changes the topic and its offsets.

use raftmq_proto::body::perm;
use raftmq_proto::code::request;
use raftmq_proto::frame::RemotingCommand;
use raftmq_proto::header::{
    CreateTopicRequestHeader, ResetOffsetRequestHeader, SendMessageRequestHeader,
};
use raftmq_proto::retention::BEFORE_FIELD;

use super::consumer::offset_in;
use super::ledger::Reader;
use super::process::Process;
use super::{CONSUMERS, QUEUES_MAX, Site, TOPIC};
use crate::os;
use crate::replay::body;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    Reset,
    AddQueue,
    Recreate,
    Purge,
    /// Gives the topic a retention time of one second.
    Expire,
}

pub(super) async fn produce(site: Site) {
    let process = Process::start(&site, 0);
    while !site.shared().is_closing {
        site.sleep_ms(5, 60).await;
        let route = process.route().await;
        if route.queues == 0 {
            continue;
        }
        let header = SendMessageRequestHeader {
            producer_group: "pulled".to_owned(),
            topic: TOPIC.to_owned(),
            queue_id: site.range(1, route.queues as u64) as i32 - 1,
            ..SendMessageRequestHeader::default()
        };
        let send = RemotingCommand::request(request::SEND_MESSAGE).with_header(&header);
        let number = site.shared().ledger.next_message();
        // The log shows which messages were stored, so it needs no response.
        drop(process.send(route, send.with_body(body((number, 0), 0))));
    }
}

pub(super) async fn operate(site: Site) {
    let mut commands = vec![Command::Reset, Command::AddQueue];
    let scenario = site.shared().scenario;
    if !scenario.may_fork {
        commands.extend([Command::Purge, Command::Expire]);
        // A deletion would excuse the loss of a committed transaction.
        commands.extend((!scenario.services).then_some(Command::Recreate));
    }
    // A reset or a deletion excuses much, so many runs have none.
    commands.retain(|it| site.percent(if *it == Command::Recreate { 30 } else { 60 }));
    site.shared().ledger.has_lasting_choices = commands.contains(&Command::Recreate);
    let (process, mut queues) = (Process::start(&site, 0), 1);
    loop {
        if process.route().await.queues < queues {
            process.invoke(update_topic(queues)).await;
            continue;
        }
        site.sleep_ms(200, 1_200).await;
        if commands.is_empty() || site.shared().is_healed {
            continue;
        }
        let command = *site.shared().random.pick(&commands);
        let of_topic = |code| RemotingCommand::request(code).with_field("topic", TOPIC);
        match command {
            Command::Reset => drop(reset(&process, queues).await),
            Command::AddQueue if queues < QUEUES_MAX => {
                site.shared().ledger.adds_queue(queues);
                queues += 1;
            }
            Command::AddQueue => {}
            Command::Recreate => {
                site.shared().ledger.deletes_topic();
                let deletion = of_topic(request::DELETE_TOPIC_IN_BROKER);
                process.invoke(deletion).await;
            }
            Command::Expire => {
                let update = update_topic(queues)
                    .with_field("attributes", "+reserve.time=1s,+reserve.enforced=true");
                let is_set = process.invoke(update).await.is_some();
                site.shared().ledger.count("retention-times", is_set.into());
            }
            Command::Purge => {
                let before_ms = os::time_ms() - site.range(0, 1_500) as i64;
                let purge = of_topic(request::RAFT_PURGE_TOPIC);
                let purge = purge.with_field(BEFORE_FIELD, before_ms.to_string());
                process.invoke(purge).await;
            }
        }
    }
}

fn update_topic(queues: i32) -> RemotingCommand {
    let header = CreateTopicRequestHeader {
        topic: TOPIC.to_owned(),
        read_queue_nums: queues,
        write_queue_nums: queues,
        perm: perm::READ | perm::WRITE,
        ..CreateTopicRequestHeader::default()
    };
    RemotingCommand::request(request::UPDATE_AND_CREATE_TOPIC).with_header(&header)
}

/// Sends a consumer that commits back, or has it skip its backlog.
async fn reset(process: &Process, queues: i32) -> Option<()> {
    let site = &process.site;
    let reader = Reader {
        consumer: site.range(0, 1) as usize,
        queue: site.range(1, queues as u64) as i32 - 1,
    };
    let lookup = RemotingCommand::request(request::GET_MAX_OFFSET)
        .with_field("topic", TOPIC)
        .with_field("queueId", reader.queue.to_string());
    let end = offset_in(&process.invoke(lookup).await?);
    let offset = (end - site.range(0, 3) as i64 * 5).max(0);
    let header = ResetOffsetRequestHeader {
        group: CONSUMERS[reader.consumer].group().to_owned(),
        topic: TOPIC.to_owned(),
        queue_id: reader.queue,
        offset: Some(offset),
        ..ResetOffsetRequestHeader::default()
    };
    site.shared().ledger.resets(reader, offset);
    let reset = RemotingCommand::request(request::INVOKE_BROKER_TO_RESET_OFFSET);
    process.invoke(reset.with_header(&header)).await?;
    site.shared().ledger.has_reset(reader);
    Some(())
}
