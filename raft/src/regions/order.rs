//! What regions keep in the replicated state. It is in the KV table, which is in memory, because
//! the Raft thread reads it.

use std::time::Duration;

use raftmq_proto::command::Op;
use raftmq_store::State;

const NAMESPACE: &str = "raftmq.regions";
/// Value: the wait in ms as a big-endian `u64`, then the target region.
const SWITCHOVER: &str = "switchover";
/// Value: the generation of the switchover, as a big-endian `u32`. Earlier versions wrote none.
const ORDERED_IN: &str = "orderedIn";
/// Value: the generation in which the standby has caught up, as a big-endian `u32`.
const CAUGHT_UP: &str = "caughtUp";

/// An operator's order to move the voters and the leader to a region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Order {
    pub(super) target: String,
    /// How long clients get to learn of the new members, and again to forget the old ones.
    pub(super) wait: Duration,
}

impl Order {
    pub(crate) fn of(state: &State) -> Option<Order> {
        let value = state.kv(NAMESPACE, SWITCHOVER)?;
        let (wait_ms, target) = value.split_first_chunk()?;
        Some(Order {
            target: std::str::from_utf8(target).ok()?.to_owned(),
            wait: Duration::from_millis(u64::from_be_bytes(*wait_ms)),
        })
    }

    pub(super) fn write(order: Option<&Order>, generation: u32) -> Vec<Op> {
        let encode = |Order { target, wait }: &Order| {
            let wait_ms = u64::try_from(wait.as_millis()).unwrap_or(u64::MAX);
            [&wait_ms.to_be_bytes(), target.as_bytes()].concat()
        };
        let generation = order.map(|_| generation.to_be_bytes().to_vec());
        vec![
            write(SWITCHOVER, order.map(encode)),
            write(ORDERED_IN, generation),
        ]
    }

    /// Whether the order is from before a takeover, by which an operator has chosen a region since.
    pub(super) fn is_overruled(state: &State, generation: u32) -> bool {
        state
            .kv(NAMESPACE, ORDERED_IN)
            .is_some_and(|it| *it != generation.to_be_bytes())
    }
}

/// The generation in which `standbyLagMax` applies.
pub(super) fn caught_up_in(state: &State) -> Option<u32> {
    let value = state.kv(NAMESPACE, CAUGHT_UP)?;
    value.first_chunk().copied().map(u32::from_be_bytes)
}

pub(super) fn write_caught_up(generation: Option<u32>) -> Op {
    write(CAUGHT_UP, generation.map(|it| it.to_be_bytes().to_vec()))
}

fn write(key: &str, value: Option<Vec<u8>>) -> Op {
    Op::set_kv(NAMESPACE, key, value)
}
