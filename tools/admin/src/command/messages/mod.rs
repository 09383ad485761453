//! Commands about messages, queues and connected clients.

mod check_msg_send_rt;
mod connections;
mod consume_message;
mod print_msg;
mod print_msg_by_queue;
mod query_cq;
mod query_msg_trace_by_id;
mod reading;
mod send_message;
mod trace;

pub use query_msg_trace_by_id::traces_as_json;
pub(super) use reading::add_bounds;

use super::{Call, Command, message_text};

/// In RocketMQ's order.
pub(super) const COMMANDS: &[Command] = &[
    query_msg_trace_by_id::COMMAND,
    print_msg::COMMAND,
    print_msg_by_queue::COMMAND,
    connections::OF_PRODUCERS,
    connections::OF_CONSUMERS,
    connections::PRODUCERS,
    check_msg_send_rt::COMMAND,
    query_cq::COMMAND,
    send_message::COMMAND,
    consume_message::COMMAND,
];
