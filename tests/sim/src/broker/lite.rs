//! The requests of lite consumers.

use raftmq_proto::body::{LiteSubscription, LiteSubscriptionCtlRequestBody, to_json};
use raftmq_proto::code::request::{LITE_SUBSCRIPTION_CTL, POP_LITE_MESSAGE};
use raftmq_proto::code::response::SUCCESS;
use raftmq_proto::frame::RemotingCommand;

use super::receive::{Pop, Receipt, Received, request_of};
use super::{Broker, TOPIC};
use crate::replay::Message;
use crate::run::Flaw;
use crate::workload::hash;

pub const GROUPS: [&str; 3] = ["shared", "exclusive", "wildcard"];
pub const SHARED: usize = 0;
pub const EXCLUSIVE: usize = 1;
pub const WILDCARD: usize = 2;
pub const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
/// One of so many messages has a lite topic.
const NAMED_ONE_OF: usize = 4;

pub enum Request {
    Subscribe(Vec<usize>),
    Pop(Pop),
    Ack(Vec<Receipt>),
}

pub enum Response {
    Subscribed,
    Popped(Vec<Received>),
    /// Whether each receipt was accepted.
    Accepted(Vec<bool>),
}

/// The lite topic of a message, as an index into [`NAMES`].
pub fn name_of(message: Message) -> Option<usize> {
    let choice = (hash(message) >> 32) as usize % (NAMED_ONE_OF * NAMES.len());
    Some(choice).filter(|it| *it < NAMES.len())
}

/// `None` if the consumer has to repeat its request.
pub async fn send(broker: &Broker, group: &str, client: u64, request: Request) -> Option<Response> {
    match request {
        Request::Subscribe(names) => {
            let subscription_set = vec![LiteSubscription {
                action: "PARTIAL_ADD".to_owned(),
                client_id: client.to_string(),
                group: group.to_owned(),
                lite_topic_set: names.into_iter().map(|it| NAMES[it].to_owned()).collect(),
                topic: TOPIC.to_owned(),
                ..LiteSubscription::default()
            }];
            let body = to_json(&LiteSubscriptionCtlRequestBody { subscription_set });
            let request = RemotingCommand::request(LITE_SUBSCRIPTION_CTL).with_body(body);
            (broker.invoke(request).await?.code == SUCCESS).then_some(Response::Subscribed)
        }
        Request::Pop(pop) => {
            let request = request_of(POP_LITE_MESSAGE, group)
                .with_field("clientId", client.to_string())
                .with_field("maxMsgNum", pop.count.to_string());
            let received = broker.pop(request, pop).await?;
            if broker.has_flaw(Flaw::LiteAcking) {
                let receipts = received.iter().map(|it| it.receipt).collect();
                broker.ack(group, receipts).await;
            }
            Some(Response::Popped(received))
        }
        Request::Ack(receipts) => broker.ack(group, receipts).await.map(Response::Accepted),
    }
}
