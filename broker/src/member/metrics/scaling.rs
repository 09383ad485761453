//! The metrics of a broker group that joins, retires or resizes topics.

use raftmq_server::Page;
use raftmq_store::State;

use crate::features::cluster::lifecycle::{Lifecycle, RESIZES};

pub(super) fn write_scaling(page: &mut Page, lifecycle: &Lifecycle, state: &State) {
    let help = "Whether the broker group still has to copy its metadata.";
    page.gauge("raftmq_group_joining", help, &[], lifecycle.is_joining());
    let help = "0 in service, 1 draining, 2 sealed, 3 retired.";
    let stage = lifecycle.stage().map_or(0, |it| it as u64 + 1);
    page.gauge("raftmq_group_retirement_stage", help, &[], stage);
    let topics = RESIZES.keys(state);
    metrics! { page, &[];
        gauge "raftmq_topics_resizing" = topics.len(), "Topics that are being resized.";
    }
    let fenced = topics
        .iter()
        .filter_map(|it| RESIZES.get(state, it))
        .filter(|it| it.rejects(true, 0));
    metrics! { page, &[];
        gauge "raftmq_topics_fenced" = fenced.count(), "Topics whose resize rejects all sends.";
    }
}
