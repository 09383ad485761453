//! The metrics of a broker group that joins, retires or resizes topics.

use raftmq_server::Page;
use raftmq_store::State;

use crate::features::cluster::lifecycle::{Lifecycle, RESIZES};

pub(super) fn write_scaling(page: &mut Page, lifecycle: &Lifecycle, state: &State) {
    let topics = RESIZES.keys(state);
    let resizes = topics.iter().filter_map(|it| RESIZES.get(state, it));
    metrics! { page, &[];
        gauge "raftmq_group_joining" = lifecycle.is_joining(),
            "Whether the broker group still has to copy its metadata.";
        gauge "raftmq_group_retirement_stage" = lifecycle.stage().map_or(0, |it| it as u64 + 1),
            "0 in service, 1 draining, 2 sealed, 3 retired.";
        gauge "raftmq_topics_resizing" = topics.len(), "Topics that are being resized.";
        gauge "raftmq_topics_fenced" = resizes.filter(|it| it.rejects(true, 0)).count(),
            "Topics whose resize rejects all sends.";
    }
}
