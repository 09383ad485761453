//! QueryRoute and QueryAssignment. Both repeat the client's own endpoints, so they stay valid
//! behind a load balancer or a mapped port, and through a change of leader.

use prost::Message as _;
use raftmq_proto::lite::bound_topic;

use super::{names, settings};
use crate::call::Call;
use crate::cluster::{Lookup, Share};
use crate::limits::MIB;
use crate::status::{Result, ok};
use crate::v2::{
    Assignment, Broker, Code, Endpoints, MessageQueue, MessageType, Permission,
    QueryAssignmentRequest, QueryAssignmentResponse, QueryRouteRequest, QueryRouteResponse,
    Resource,
};

/// Each queue repeats topic and endpoints, so a small request can ask for a large response.
const RESPONSE_MAX: usize = 4 * MIB;
const ADDRESSES_MAX: usize = 64;

/// Early SDKs fail on a route with a type that they do not know, so this lacks PRIORITY.
const UNTYPED: [MessageType; 4] = [
    MessageType::Normal,
    MessageType::Fifo,
    MessageType::Delay,
    MessageType::Transaction,
];

pub(super) async fn query_route(
    call: &Call,
    request: QueryRouteRequest,
) -> Result<QueryRouteResponse> {
    let topic = names::topic(&request.topic)?;
    let mut queues = Queues::new(&request.topic, request.endpoints)?;
    let cluster = &call.front.cluster;
    call.check_access(&[("topic", topic)])?;
    let route = cluster.route_or_provisional(topic, Lookup::Fresh).await?;
    queues.template.accept_message_types = match route.message_type {
        Some(only) => vec![only.into()],
        None => UNTYPED.map(i32::from).to_vec(),
    };
    for share in &route.shares {
        for id in 0..share.readable.max(share.writable).max(1) {
            let permission = permission(id < share.readable, id < share.writable);
            queues.push(share, id as i32, permission)?;
        }
    }
    Ok(QueryRouteResponse {
        status: Some(ok()),
        message_queues: queues.all,
    })
}

pub(super) async fn query_assignment(
    call: &Call,
    request: QueryAssignmentRequest,
) -> Result<QueryAssignmentResponse> {
    let (topic, group) = (names::topic(&request.topic)?, names::group(&request.group)?);
    let mut queues = Queues::new(&request.topic, request.endpoints)?;
    let cluster = &call.front.cluster;
    call.check_subscription(group, topic)?;
    let route = cluster.route_or_provisional(topic, Lookup::Cached).await?;
    let config = settings::group_config(call, group, topic, &route).await?;
    for share in route.shares.iter().filter(|share| share.readable > 0) {
        // A receive covers all queues. The number of assignments only sets how many receives a
        // consumer keeps open, and a FIFO consumer works through each of them serially.
        let ids = match config.consume_message_orderly && bound_topic(&config).is_none() {
            true => 0..share.readable as i32,
            false => -1..0,
        };
        for id in ids {
            queues.push(share, id, permission(true, share.writable > 0))?;
        }
    }
    if queues.all.is_empty() {
        return Err(Code::Forbidden.because(format!("topic {topic} has no readable queue")));
    }
    let assignments = queues.all.into_iter().map(|queue| Assignment {
        message_queue: Some(queue),
    });
    Ok(QueryAssignmentResponse {
        status: Some(ok()),
        assignments: assignments.collect(),
    })
}

fn permission(readable: bool, writable: bool) -> Permission {
    match (readable, writable) {
        (true, true) => Permission::ReadWrite,
        (true, false) => Permission::Read,
        (false, true) => Permission::Write,
        (false, false) => Permission::None,
    }
}

struct Queues {
    template: MessageQueue,
    all: Vec<MessageQueue>,
    bytes: usize,
}

impl Queues {
    fn new(topic: &Option<Resource>, endpoints: Option<Endpoints>) -> Result<Self> {
        let addresses = endpoints.as_ref().map_or(0, |it| it.addresses.len());
        if !(1..=ADDRESSES_MAX).contains(&addresses) {
            return Err(Code::IllegalAccessPoint.because(format!(
                "the endpoints have {addresses} addresses; 1 to {ADDRESSES_MAX} are allowed"
            )));
        }
        let template = MessageQueue {
            topic: topic.clone(),
            broker: Some(Broker {
                endpoints,
                ..Broker::default()
            }),
            ..MessageQueue::default()
        };
        Ok(Self {
            template,
            all: Vec::new(),
            bytes: 0,
        })
    }

    fn push(&mut self, share: &Share, id: i32, permission: Permission) -> Result<()> {
        let mut queue = self.template.clone();
        queue.id = id;
        queue.set_permission(permission);
        queue.broker.get_or_insert_default().name = share.broker.to_string();
        self.bytes += queue.encoded_len();
        self.all.push(queue);
        if self.bytes > RESPONSE_MAX {
            return Err(Code::PayloadTooLarge.because(format!(
                "the route exceeds {RESPONSE_MAX} bytes; use fewer queues or shorter endpoints"
            )));
        }
        Ok(())
    }
}
